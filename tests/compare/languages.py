"""The Python and TypeScript clients: commands against PostgreSQL's drivers, and projections against a release."""

import json
import os
import shlex
import shutil
import sys
import tempfile
import time
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from uuid import uuid4

from bench import (
    EVENER,
    FSYNC,
    HERE,
    PAYLOAD,
    STREAM_EVENTS,
    STREAMS,
    Bench,
    Failed,
    Figures,
    Program,
    Side,
    ask_all,
    run,
)
from commands import LARGE_CACHE
from node import Node
from stores import Postgres

TOP = HERE.resolve().parents[1]
RELEASE = Path(os.environ.get("COMPARE_RELEASE") or TOP / "target/compat/a479de98").resolve()
KAFKAJS = "2.2.4"
PROCESSES = [1, 8]
#: As JSON it has the size of the payload.
DATA = {"cents": 1, "note": PAYLOAD[21:]}
TEXT = json.dumps(DATA, separators=(",", ":"))


def python(bench: Bench) -> None:
    commands(bench, "Python", "psycopg", [*python_of(TOP), str(HERE / "decide.py")])


def typescript(bench: Bench) -> None:
    commands(bench, "TypeScript", "pg", typescript_of(bench, TOP, HERE / "decide.mjs"))


def commands(bench: Bench, language: str, driver: str, program: list[str]) -> None:
    server, node = Postgres(bench), Node(bench, "--cache-bytes", f"{LARGE_CACHE}MiB")
    warm_up = warm_up_count(bench, language)
    # The warm-up appends the other events of each stream.
    events = STREAM_EVENTS - warm_up * max(PROCESSES) // STREAMS
    fill(node.url, events)
    server.fill(STREAMS, events, TEXT)

    def rate(clients: list[Program]) -> float:
        # Both sides make the same number of commands, so that their streams grow alike.
        each, begun = int(1500 * bench.seconds / len(clients)), time.monotonic()
        ask_all(clients, each)
        return each * len(clients) / (time.monotonic() - begun)

    def side(name: str, url: str) -> Side:
        clients = [Program(bench, *program, url, STREAMS, TEXT) for _ in range(max(PROCESSES))]
        ask_all(clients, warm_up)
        names = {n: f"{language}, {n} process{'es' if n > 1 else ''} (commands/s)" for n in PROCESSES}
        return Side(name, FSYNC[1], lambda: {names[n]: rate(clients[:n]) for n in PROCESSES}, needs_warm_up=False)

    bench.interleave(side("Evener", node.url), side(f"{server.name} with {driver}", server.url))


def warm_up_count(bench: Bench, language: str) -> int:
    """Returns the commands or events that warm up a process. Runs of under a second only check the benchmark."""
    return 5000 if language == "TypeScript" and bench.seconds >= 1 else 200


def fill(url: str, count: int) -> None:
    """Appends the events of all streams, interleaved, and reads each stream once."""
    with closing(HTTPConnection(url.removeprefix("http://"))) as connection:

        def request(method: str, path: str, body: str | None = None) -> None:
            connection.request(method, path, body, {"content-type": "application/json"})
            response = connection.getresponse()
            text = response.read()
            if response.status >= 300:
                raise Failed(f"{method} {path} failed: {text.decode()}")

        streams, event = [f"account-{n + 1}" for n in range(STREAMS)], {"source": "/b", "type": "paid", "data": DATA}
        for first in [*range(0, STREAMS, 500)] * count:
            events = [event | {"id": str(uuid4()), "subject": stream} for stream in streams[first : first + 500]]
            request("POST", "/events", json.dumps({"events": events}, separators=(",", ":")))
        for stream in streams:
            request("GET", f"/events?stream={stream}")


def projections(bench: Bench) -> None:
    release, server, suite = release_binary(), Postgres(bench), TOP / "tests/workers"

    def measure(binary: Path, workers: dict[str, list[str]]) -> Figures:
        # In a479de98, the worker programs always share transactions.
        flags = f"--postgres {server.url} --mode shared --runs 1 --seconds {bench.seconds} --json".split()
        flags += [f"--worker={name}={shlex.join(command)}" for name, command in workers.items()]
        events = int(50_000 * bench.seconds)
        rows = json.loads(run(sys.executable, "-B", suite / "rates.py", "--evener", binary, "--events", events, *flags))
        return {f"exact projection, {row['worker']} (events/s)": row["shared"][0] for row in rows}

    def side(name: str, top: Path, binary: Path) -> Side:
        workers = {f"Python, {kind}": [*python_of(top), str(suite / "worker.py"), kind] for kind in ("sync", "asyncio")}
        workers["TypeScript"] = typescript_of(bench, top, suite / "worker.mjs")
        return Side(name, "fsync in PostgreSQL", partial(measure, binary, workers), needs_warm_up=False)

    bench.interleave(side("Evener", TOP, EVENER), side(f"Evener {RELEASE.name}", RELEASE, release))


def release_binary() -> Path:
    if not (RELEASE / "evener").is_file():
        raise Failed(f"{RELEASE}/evener is missing; build it as tests/compare/README.md says, or set COMPARE_RELEASE")
    return RELEASE / "evener"


def python_of(top: Path) -> list[str]:
    """Returns the command of a Python that has the client of a checkout."""
    return ["env", f"PYTHONPATH={top / 'clients/python'}", sys.executable, "-B"]


def typescript_of(bench: Bench, top: Path, *programs: Path) -> list[str]:
    """Builds the client of a checkout, copies programs into that package, and returns the command of the first."""
    folder = Path(tempfile.mkdtemp(dir=bench.folder), "client")
    built = shutil.ignore_patterns("node_modules", "dist", "generated", "tests")
    shutil.copytree(top / "clients/typescript", folder, ignore=built)
    driver = json.loads((TOP / "clients/typescript/tests/package.json").read_text())["devDependencies"]["pg"]
    flags = f"--ignore-scripts --include=dev --no-audit --no-fund pg@{driver} kafkajs@{KAFKAJS}"
    run("npm", "install", *flags.split(), cwd=folder)
    run("npm", "run", "build", cwd=folder)
    copies = [str(shutil.copy(program, folder)) for program in programs]
    return ["node", copies[0]]
