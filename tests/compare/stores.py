"""Appends to NATS JetStream, Redis and PostgreSQL, each with its own benchmark tool."""

import os
import shutil
import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench import (
    FSYNC,
    HOST,
    PAYLOAD,
    STREAMS,
    TOOLS,
    Bench,
    Figures,
    Side,
    appends_of,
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
COLUMNS = "position bigserial PRIMARY KEY, id uuid UNIQUE DEFAULT gen_random_uuid(), stream int"
#: The eight fields that Evener returns for the events of a command.
STREAMS_TABLE = """CREATE TABLE streams (
    position bigserial PRIMARY KEY, id uuid UNIQUE DEFAULT gen_random_uuid(), source text, type text, subject text,
    revision int, recorded_ms bigint DEFAULT extract(epoch FROM now()) * 1000, data json, UNIQUE (subject, revision)
)"""
#: PostgreSQL refuses to run as root.
USER = "postgres" if os.geteuid() == 0 else None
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


def start_postgres(bench: Bench, *settings: str) -> tuple[Path, int]:
    """Returns the folder of the server's programs, and its port."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=Path())
    if USER:
        shutil.chown(bench.folder, USER)
    run(programs / "initdb", "--no-sync", "--auth=trust", "--username=postgres", "data", user=USER, cwd=bench.folder)
    return programs, serve_postgres(bench, programs, "data", *settings)


def serve_postgres(bench: Bench, programs: Path, data: str, *settings: str) -> int:
    port = bench.port()
    flags = f"-D {data} -h {HOST} -p {port} -c unix_socket_directories= -c shared_buffers=1GB -c max_wal_size=8GB"
    server = bench.start(programs / "postgres", *flags.split(), *(f"--{it}" for it in settings), user=USER)
    # A kill would leave its shared memory behind.
    bench.callback(server.wait)
    bench.callback(server.send_signal, signal.SIGINT)
    bench.until(lambda: run(programs / "pg_isready", "-h", HOST, "-p", port), server)
    return port


class Postgres:
    """A running server."""

    def __init__(self, bench: Bench, *settings: str) -> None:
        self.bench, (self.programs, self.port) = bench, start_postgres(bench, *settings)
        self.url = f"postgres://postgres@{HOST}:{self.port}/postgres"
        self.name = "PostgreSQL " + found(r"SQL\) ([\d.]+)", run(self.programs / "postgres", "--version"))

    def sql(self, *statements: str) -> str:
        commands = (f"--command={statement}" for statement in statements)
        return run(self.programs / "psql", "-XAt", "--set=ON_ERROR_STOP=1", *commands, self.url).strip()

    def add_standby(self, primary: str) -> None:
        """Starts a standby with this connection string. Each commit then waits for its fsync."""
        flags = f"-d {self.url} -D standby --checkpoint=fast --no-sync --write-recovery-conf"
        run(self.programs / "pg_basebackup", *flags.split(), user=USER, cwd=self.bench.folder)
        serve_postgres(self.bench, self.programs, "standby", f"primary_conninfo={primary}")
        self.sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        self.bench.until(lambda: self.sql("SELECT sync_state FROM pg_stat_replication") == "sync")

    def fill(self, streams: int, events: int, data: str) -> None:
        """Replaces the table `streams` with one of interleaved streams, and reads each stream once."""
        values = f"'/b', 'paid', 'account-' || n % {streams} + 1, n / {streams}, '{data}'"
        load = "SELECT count(data) FROM streams WHERE subject = 'account-' || n"
        self.sql(
            "DROP TABLE IF EXISTS streams",
            STREAMS_TABLE,
            "INSERT INTO streams (source, type, subject, revision, data) "
            f"SELECT {values} FROM generate_series(0, {streams * events - 1}) n",
            "VACUUM ANALYZE streams",
            "CHECKPOINT",
            f"SELECT sum(({load})) FROM generate_series(1, {streams}) n",
        )

    def tools(self, script: Path, prepare: Callable[[], object]) -> Tools:
        def rate(clients: int, count: int) -> float:
            prepare()
            flags = f"-n -M prepared -c {clients} -j {min(clients, os.cpu_count() or 1)} -t {count // clients}"
            output = run(self.programs / "pgbench", *flags.split(), "-f", script, self.url)
            return float(found(r"tps = ([\d.]+)", output))

        return {clients: self.bench.sized(partial(rate, clients), 1000) for clients in WRITERS}


def postgres_appends(bench: Bench, server: Postgres) -> None:
    server.sql(f"CREATE TABLE events ({COLUMNS}, data text)", "CREATE INDEX ON events (stream, position)")
    insert = f"INSERT INTO events (stream, data) VALUES (:stream, '{PAYLOAD}')"
    append = bench.file("append.sql", rf"\set stream random(1, {STREAMS})", insert)
    compare(bench, 1, server.name, (FSYNC[1], server.tools(append, lambda: server.sql("TRUNCATE events"))))
