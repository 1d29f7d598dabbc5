"""The Python and TypeScript clients: commands against PostgreSQL's drivers, and projections against a release."""

import json
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from uuid import uuid4

from bench import EVENER, FSYNC, HERE, PAYLOAD, STREAM_EVENTS, STREAMS, Bench, Failed, Figures, Side, evener, run
from commands import LARGE_CACHE
from stores import Postgres

TOP = HERE.resolve().parents[1]
RELEASE = Path(os.environ.get("COMPARE_RELEASE") or TOP / "target/compat/d405399").resolve()
PROCESSES = [1, 8]
#: As JSON it has the size of the payload.
DATA = {"cents": 1, "note": PAYLOAD[21:]}
TEXT = json.dumps(DATA, separators=(",", ":"))


def python(bench: Bench) -> None:
    commands(bench, "Python", "psycopg", [*python_of(TOP), str(HERE / "decide.py")])


def typescript(bench: Bench) -> None:
    commands(bench, "TypeScript", "pg", typescript_of(TOP, bench.folder / "client", HERE / "decide.mjs"))


def commands(bench: Bench, language: str, driver: str, program: list[str]) -> None:
    server = Postgres(bench)

    def rate(url: str, count: int) -> float:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        clients = [bench.start(*program, url, STREAMS, TEXT, bench.seconds, **pipes) for _ in range(count)]
        # Each prints a line when it is warm, and begins at the end of its input.
        if not all(client.stdout and client.stdout.readline() for client in clients):
            raise bench.failed("a client has failed")
        for stdin in filter(None, (client.stdin for client in clients)):
            stdin.close()
        if any(client.wait() for client in clients):
            raise bench.failed("a client has failed")
        return sum(float(client.stdout.read()) for client in clients if client.stdout)

    def rates(url: str) -> Figures:
        return {f"{language}, {n} process{'es' if n > 1 else ''} (commands/s)": rate(url, n) for n in PROCESSES}

    def ours() -> Figures:
        with Bench(bench.rounds, bench.seconds, []) as own:
            url = own.node("--cache-bytes", f"{LARGE_CACHE}MiB")
            fill(url)
            return rates(url)

    def theirs() -> Figures:
        server.fill(STREAMS, TEXT, "json")
        return rates(server.url)

    bench.interleave(evener(1, ours), Side(f"{server.name} with {driver}", FSYNC[1], theirs, stays_up=False))


def fill(url: str) -> None:
    """Appends the events of all streams, interleaved, and reads each stream once."""
    with closing(HTTPConnection(url.removeprefix("http://"))) as connection:

        def request(method: str, path: str, body: str | None = None) -> None:
            connection.request(method, path, body, {"content-type": "application/json"})
            response = connection.getresponse()
            text = response.read()
            if response.status >= 300:
                raise Failed(f"{method} {path} failed: {text.decode()}")

        streams, event = [f"account-{n + 1}" for n in range(STREAMS)], {"source": "/b", "type": "paid", "data": DATA}
        for first in [*range(0, STREAMS, 500)] * STREAM_EVENTS:
            events = [event | {"id": str(uuid4()), "subject": stream} for stream in streams[first : first + 500]]
            request("POST", "/events", json.dumps({"events": events}, separators=(",", ":")))
        for stream in streams:
            request("GET", f"/events?stream={stream}")


def projections(bench: Bench) -> None:
    if not (RELEASE / "evener").is_file():
        raise Failed(f"{RELEASE}/evener is missing; run tests/compat/run, or set COMPARE_RELEASE")
    server, suite = Postgres(bench), TOP / "tests/workers"

    def measure(binary: Path, workers: dict[str, list[str]]) -> Figures:
        flags = f"--postgres {server.url} --mode single --runs 1 --seconds {bench.seconds} --json".split()
        flags += [f"--worker={name}={shlex.join(command)}" for name, command in workers.items()]
        events = int(50_000 * bench.seconds)
        rows = json.loads(run(sys.executable, "-B", suite / "rates.py", "--evener", binary, "--events", events, *flags))
        return {f"exact projection, {row['worker']} (events/s)": row["single"][0] for row in rows}

    def side(name: str, top: Path, binary: Path) -> Side:
        workers = {f"Python, {kind}": [*python_of(top), str(suite / "worker.py"), kind] for kind in ("sync", "asyncio")}
        workers["TypeScript"] = typescript_of(top, bench.folder / name, suite / "worker.mjs")
        return Side(name, "fsync in PostgreSQL", partial(measure, binary, workers), stays_up=False)

    bench.interleave(side("Evener", TOP, EVENER), side(f"Evener {RELEASE.name}", RELEASE, RELEASE / "evener"))


def python_of(top: Path) -> list[str]:
    """Returns the command of a Python that has the client of a checkout."""
    return ["env", f"PYTHONPATH={top / 'clients/python'}", sys.executable, "-B"]


def typescript_of(top: Path, folder: Path, program: Path) -> list[str]:
    """Builds the client of a checkout, and returns the command of a program inside that package."""
    built = shutil.ignore_patterns("node_modules", "dist", "generated", "tests")
    shutil.copytree(top / "clients/typescript", folder, ignore=built)
    driver = json.loads((TOP / "clients/typescript/tests/package.json").read_text())["devDependencies"]["pg"]
    run("npm", "install", "--ignore-scripts", "--include=dev", "--no-audit", "--no-fund", f"pg@{driver}", cwd=folder)
    run("npm", "run", "build", cwd=folder)
    return ["node", str(shutil.copy(program, folder))]
