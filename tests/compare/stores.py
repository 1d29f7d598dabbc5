"""Appends to NATS JetStream, Redis and PostgreSQL, and commands on PostgreSQL, each with its own benchmark tool."""

import os
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench import (
    FSYNC,
    HOST,
    PAYLOAD,
    STREAM_EVENTS,
    STREAMS,
    TOOLS,
    Bench,
    Figures,
    Side,
    appends_of,
    commands_of,
    evener,
    found,
    listens,
    run,
)

WRITERS = [1, 64]
GO_PROGRAMS = {
    "nats": "github.com/nats-io/natscli/nats@v0.2.4",
    "nats-server": "github.com/nats-io/nats-server/v2@v2.15.3",
}
Tools = dict[int, Callable[[], float]]


def compare(bench: Bench, nodes: int, peer: str, *by_durability: tuple[str, Tools]) -> None:
    def measure(tools: Tools) -> Figures:
        return {appends_of(writers): tool() for writers, tool in tools.items()}

    writers = list(by_durability[0][1])
    peers = (Side(peer, durability, partial(measure, tools)) for durability, tools in by_durability)
    bench.interleave(evener(nodes, lambda: bench.appends(nodes, writers, clients=max(writers))), *peers)


def go_program(name: str) -> Path:
    program = TOOLS / "bin" / name
    if not program.exists():
        run("go", "install", GO_PROGRAMS[name], env=os.environ | {"GOBIN": str(program.parent)})
    return program


def nats(bench: Bench) -> None:
    name = "NATS JetStream " + found(r"v([\d.]+)", run(go_program("nats-server"), "--version"))
    synced, cached = start_nats(bench, "synced", "sync_interval: always"), start_nats(bench, "cached", "")
    compare(bench, 3, name, (FSYNC[3], synced), ("2 of 3 nodes, no fsync", cached))


def start_nats(bench: Bench, cluster: str, settings: str) -> Tools:
    tool, program = go_program("nats"), go_program("nats-server")
    config = bench.file(f"{cluster}.conf", f"jetstream {{ {settings} }}")
    ports, routes = [bench.port() for _ in range(3)], [f"nats://{HOST}:{bench.port()}" for _ in range(3)]
    flags = f"--config {config.name} --addr {HOST} --cluster_name {cluster} --routes {','.join(routes)}"
    servers = [
        bench.start(program, *f"{flags} --name n{port} --store_dir n{port} --port {port} --cluster {route}".split())
        for port, route in zip(ports, routes, strict=True)
    ]

    def ask(port: object, arguments: str) -> str:
        return run(tool, "--no-context", "--server", f"{HOST}:{port}", *arguments.split())

    def rate(writers: int, count: int) -> float:
        # Writers that connect to the stream's leader save a hop.
        leader = found(r'"leader": "n(\d+)"', ask(ports[0], "stream info benchstream --json"))
        flags = f"--batch 1 --clients {writers} --msgs {count} --size {len(PAYLOAD)} --no-progress"
        return float(found(r"Pub stats: ([\d,]+) msgs", ask(leader, f"bench js pub events {flags}")).replace(",", ""))

    create = "stream add benchstream --subjects events --storage file --replicas 3 --defaults --timeout 1s"
    bench.until(lambda: ask(ports[0], create), *servers)
    return {writers: bench.sized(partial(rate, writers), 500) for writers in WRITERS}


def redis(bench: Bench) -> None:
    port = bench.port()
    # Snapshots and rewrites gain nothing for a stream that only grows.
    flags = f"--bind {HOST} --port {port} --appendonly yes --appendfsync always --auto-aof-rewrite-percentage 0"
    bench.until(lambda: listens(port), bench.start("redis-server", *flags.split(), "--save", ""))

    def rate(writers: int, count: int) -> float:
        flags = f"-h {HOST} -p {port} -c {writers} -n {count} -q XADD events * data {PAYLOAD}"
        return float(found(r"([\d.]+) requests per second", run("redis-benchmark", *flags.split())))

    name = "Redis " + found(r"v=([\d.]+)", run("redis-server", "--version"))
    tools = {writers: bench.sized(partial(rate, writers), 1000) for writers in (1, 64, 256)}
    compare(bench, 1, name, (FSYNC[1], tools))


def start_postgres(bench: Bench) -> tuple[Path, int]:
    """Returns the folder of the server's programs, and its port."""
    programs, port = max(Path("/usr/lib/postgresql").glob("*/bin"), default=Path()), bench.port()
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.geteuid() == 0 else None
    if user:
        shutil.chown(bench.folder, user)
    run(programs / "initdb", "--no-sync", "--auth=trust", "--username=postgres", "data", user=user, cwd=bench.folder)
    flags = f"-D data -h {HOST} -p {port} -c unix_socket_directories= -c shared_buffers=1GB -c max_wal_size=8GB"
    server = bench.start(programs / "postgres", *flags.split(), user=user)
    # A kill would leave its shared memory behind.
    bench.callback(server.wait)
    bench.callback(server.terminate)
    bench.until(lambda: run(programs / "pg_isready", "-h", HOST, "-p", port), server)
    return programs, port


def postgres(bench: Bench) -> None:
    programs, port = start_postgres(bench)
    url = f"postgres://postgres@{HOST}:{port}/postgres"
    name = "PostgreSQL " + found(r"SQL\) ([\d.]+)", run(programs / "postgres", "--version"))
    stream = rf"\set stream random(1, {STREAMS})"

    def sql(*statements: str) -> None:
        run(programs / "psql", "-X", *(f"--command={statement}" for statement in statements), url)

    def rate(script: Path, prepare: list[str], clients: int, count: int) -> float:
        sql(*prepare)
        flags = f"-n -M prepared -c {clients} -j {min(clients, os.cpu_count() or 1)} -t {count // clients}"
        return float(found(r"tps = ([\d.]+)", run(programs / "pgbench", *flags.split(), "-f", script, url)))

    def tools(script: Path, *prepare: str) -> Tools:
        return {clients: bench.sized(partial(rate, script, list(prepare), clients), 1000) for clients in WRITERS}

    columns = "position bigserial PRIMARY KEY, id uuid UNIQUE DEFAULT gen_random_uuid(), stream int, data text"
    sql(f"CREATE TABLE events ({columns})", "CREATE INDEX ON events (stream, position)")
    append = bench.file("append.sql", stream, f"INSERT INTO events (stream, data) VALUES (:stream, '{PAYLOAD}')")
    compare(bench, 1, name, (FSYNC[1], tools(append, "TRUNCATE events")))

    sql(f"CREATE TABLE streams ({columns}, revision int, UNIQUE (stream, revision))")
    insert = "INSERT INTO streams (stream, revision, data)"
    fill = f"SELECT n % {STREAMS} + 1, n / {STREAMS}, '{PAYLOAD}'"
    fill += f" FROM generate_series(0, {STREAMS * STREAM_EVENTS - 1}) n"
    command = bench.file(
        "command.sql",
        stream,
        r"SELECT position, id, revision, data FROM streams WHERE stream = :stream ORDER BY revision \aset",
        f"{insert} VALUES (:stream, :revision::int + 1, '{PAYLOAD}') ON CONFLICT DO NOTHING",
    )
    commands = tools(command, "TRUNCATE streams", f"{insert} {fill}", "VACUUM ANALYZE streams", "CHECKPOINT")
    theirs = Side(name, FSYNC[1], lambda: {commands_of(clients): tool() for clients, tool in commands.items()})
    bench.interleave(evener(1, lambda: bench.commands(WRITERS)), theirs)
