"""Appends to NATS JetStream, Redis and PostgreSQL, each with its own benchmark tool."""

import os
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench import FSYNC, HOST, PAYLOAD, TOOLS, Bench, Side, appends_of, found, listens, run


def compare(bench: Bench, nodes: int, peer: str, durability: str, tools: dict[int, Callable[[], float]]) -> None:
    bench.interleave(
        Side("Evener", FSYNC[nodes], lambda: bench.appends(nodes, list(tools), clients=max(tools))),
        Side(peer, durability, lambda: {appends_of(writers): tool() for writers, tool in tools.items()}),
    )


def nats(bench: Bench) -> None:
    tool, program = TOOLS / "bin/nats", shutil.which("nats-server") or "/usr/sbin/nats-server"
    if not tool.exists():
        run("go", "install", "github.com/nats-io/natscli/nats@v0.2.4", env=os.environ | {"GOBIN": str(tool.parent)})
    ports, routes = [bench.port() for _ in range(3)], [f"nats://{HOST}:{bench.port()}" for _ in range(3)]
    flags = f"--jetstream --addr {HOST} --cluster_name compare --routes {','.join(routes)}"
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
    name = "NATS JetStream " + found(r"v([\d.]+)", run(program, "--version"))
    tools = {writers: bench.sized(partial(rate, writers), 500) for writers in (1, 64)}
    compare(bench, 3, name, "2 of 3 nodes, no fsync", tools)


def redis(bench: Bench) -> None:
    port = bench.port()
    # Snapshots and rewrites gain nothing for a stream that only grows.
    flags = f"--bind {HOST} --port {port} --appendonly yes --appendfsync always --auto-aof-rewrite-percentage 0"
    bench.until(lambda: listens(port), bench.start("redis-server", *flags.split(), "--save", ""))

    def rate(writers: int, count: int) -> float:
        flags = f"-h {HOST} -p {port} -c {writers} -n {count} -q XADD events * data {PAYLOAD}"
        return float(found(r"([\d.]+) requests per second", run("redis-benchmark", *flags.split())))

    name = "Redis " + found(r"v=([\d.]+)", run("redis-server", "--version"))
    compare(bench, 1, name, FSYNC[1], {writers: bench.sized(partial(rate, writers), 1000) for writers in (1, 64, 256)})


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
    schema = """CREATE TABLE events (position bigserial PRIMARY KEY, id uuid UNIQUE, stream int, data text);
        CREATE INDEX ON events (stream, position)"""
    run(programs / "psql", "-X", "-c", schema, url)
    insert = f"INSERT INTO events (id, stream, data) VALUES (gen_random_uuid(), :stream, '{PAYLOAD}')"
    script = bench.file("append.sql", r"\set stream random(1, 10000)", insert)

    def rate(writers: int, count: int) -> float:
        run(programs / "psql", "-X", "-c", "TRUNCATE events", url)
        flags = f"-n -M prepared -c {writers} -j {min(writers, os.cpu_count() or 1)} -t {count // writers}"
        return float(found(r"tps = ([\d.]+)", run(programs / "pgbench", *flags.split(), "-f", script, url)))

    name = "PostgreSQL " + found(r"SQL\) ([\d.]+)", run(programs / "postgres", "--version"))
    compare(bench, 1, name, FSYNC[1], {writers: bench.sized(partial(rate, writers), 1000) for writers in (1, 64)})
