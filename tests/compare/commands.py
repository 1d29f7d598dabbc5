"""Commands against a PostgreSQL table: with all data cached, with a tenth of it, and with replicas."""

import json
import math
import shlex
import sys

from bench import EVENER, FSYNC, HERE, HOST, PAYLOAD, STREAM_EVENTS, STREAMS, Bench, Side, commands_of, evener
from stores import WRITERS, Postgres, postgres_appends

#: Both caches, in MiB: one that holds all data, and one for which the payloads alone are ten times too large.
LARGE_CACHE, SMALL_CACHE = 1024, 16
ROUND_TRIP_MS = 2


def cached(bench: Bench) -> None:
    server = Postgres(bench)
    postgres_appends(bench, server)
    compare(bench, server, "")


def uncached(bench: Bench) -> None:
    streams = math.ceil(10 * (SMALL_CACHE << 20) / (STREAM_EVENTS * len(PAYLOAD)))
    server = Postgres(bench, f"shared_buffers={SMALL_CACHE}MB")
    compare(bench, server, "data 10 times the cache, ", streams=streams, cache=SMALL_CACHE)


def replicated(bench: Bench) -> None:
    server, port = Postgres(bench), bench.port()
    distance = (sys.executable, HERE / "distance.py", ROUND_TRIP_MS)
    bench.start(*distance, port, server.port)
    server.add_standby(f"host={HOST} port={port} user=postgres")
    compare(bench, server, f"{ROUND_TRIP_MS} ms apart, ", distance=distance)


def compare(
    bench: Bench,
    server: Postgres,
    label: str,
    streams: int = STREAMS,
    cache: int = LARGE_CACHE,
    distance: tuple[object, ...] = (),
) -> None:
    data = json.dumps(PAYLOAD[2:])
    command = bench.file(
        "command.sql",
        rf"\set stream random(1, {streams})",
        "SELECT position, revision, recorded_ms, id, source, type, subject, data FROM streams",
        r"WHERE subject = 'account-' || :stream ORDER BY revision \aset",
        "INSERT INTO streams (source, type, subject, revision, data)",
        f"VALUES ('/b', 'paid', 'account-' || :stream, :revision::int + 1, '{data}')",
        "ON CONFLICT DO NOTHING",
    )
    tools = server.tools(command, lambda: server.fill(streams, STREAM_EVENTS, data))
    start = shlex.join(map(str, (*distance, EVENER)))
    program = bench.file("evener", "#!/bin/sh", f'exec {start} "$@" --cache-bytes {cache}MiB')
    program.chmod(0o755)
    nodes, durability = (3, "fsync on 2 of 2 nodes") if distance else (1, FSYNC[1])
    bench.interleave(
        evener(nodes, lambda: {label + commands_of(n): bench.commands(program, nodes, streams, n) for n in WRITERS}),
        Side(server.name, durability, lambda: {label + commands_of(n): tool() for n, tool in tools.items()}),
    )
