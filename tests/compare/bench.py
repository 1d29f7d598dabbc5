"""Starts and stops programs, interleaves measurements, and measures Evener."""

import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from report import Line

HERE = Path(__file__).parent
TOOLS = Path(os.environ.get("COMPARE_TOOLS") or HERE / "../../target/compare").resolve()
EVENER = Path(os.environ.get("COMPARE_EVENER") or HERE / "../../target/dist/evener").resolve()
HOST = "127.0.0.1"
PAYLOAD = "x" * 200
TIMEOUT = 300
FSYNC = {1: "fsync on 1 node", 3: "fsync on 2 of 3 nodes"}
P50, P99 = (f"append to subscriber at 1,000/s, {rank} (ms)" for rank in ("p50", "p99"))
BULK = "batched appends (events/s)"
# A side is warm when no rate has risen by this factor in so many passes.
RISE, WARM_PASSES, WARM_PASSES_MAX = 1.05, 2, 30
# The streams of commands, and the events that each has at first.
STREAMS, STREAM_EVENTS = 10_000, 20

Figures = dict[str, float]


class Failed(Exception):
    """A measurement could not be made."""


@dataclass
class Side:
    name: str
    durability: str
    measure: Callable[[], Figures]
    # False if its programs do not stay up between measurements, or are warm already.
    needs_warm_up: bool = True


class Bench(ExitStack):
    """One comparison. Its programs and its folder last until the end of the `with` block."""

    def __init__(self, rounds: int, seconds: float, lines: list[Line]) -> None:
        super().__init__()
        self.rounds, self.seconds, self.lines = rounds, seconds, lines
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="compare-")))
        self.log = self.enter_context((self.folder / "log").open("a"))

    def port(self) -> int:
        """Reserves a port, on which a server with SO_REUSEADDR can listen."""
        reserved = self.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind((HOST, 0))
        return int(reserved.getsockname()[1])

    def file(self, name: str, *lines: str) -> Path:
        (self.folder / name).write_text("\n".join(lines) + "\n")
        return self.folder / name

    def start(self, *command: object, **options: Any) -> subprocess.Popen[str]:
        defaults = {"stdin": subprocess.DEVNULL, "stdout": self.log, "stderr": self.log, "cwd": self.folder}
        process = spawn(command, defaults | options)
        self.callback(kill, process)
        return process

    def failed(self, what: str) -> Failed:
        return Failed(f"{what}; the log ends with:\n{(self.folder / 'log').read_text(errors='replace')[-3000:]}")

    def until(self, holds: Callable[[], object], *processes: subprocess.Popen[str]) -> None:
        """Waits for a condition that these programs bring about."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline and all(process.poll() is None for process in processes):
            with suppress(Failed, OSError):
                if holds():
                    return
            time.sleep(0.03)
        raise self.failed("a program has exited, or took too long")

    def interleave(self, ours: Side, *peers: Side) -> None:
        """Measures all sides in each round, and reverses their order from round to round."""
        sides = [ours, *peers]
        results: list[list[Figures]] = [[] for _ in sides]
        for side in sides:
            if side.needs_warm_up:
                warm_up(side)
        for number in range(self.rounds):
            for side, rounds in list(zip(sides, results, strict=True))[:: -1 if number % 2 else 1]:
                # Otherwise one side's fsync would pay for what the last one left in the page cache.
                os.sync()
                rounds.append(side.measure())
                print(f"round {number + 1}, {side.name}, {side.durability}: {rounds[-1]}", file=sys.stderr)
                if min(rounds[-1].values()) <= 0:
                    raise Failed("a figure is zero; raise --seconds")
        for peer, rounds in zip(peers, results[1:], strict=True):
            for name in rounds[0]:
                values = ([figures[name] for figures in of] for of in (results[0], rounds))
                self.lines.append(Line(name, peer.name, ours.durability, peer.durability, *values))

    def sized(self, rate_of: Callable[[int], float], count: int) -> Callable[[], float]:
        """Runs a tool that takes a number of messages, with the number that last lasted one measurement."""

        def measure(share: float = 1) -> float:
            nonlocal count
            rate = rate_of(count)
            count = max(least, int(rate * self.seconds * share))
            return rate

        least = count
        measure(0.5)
        measure()
        return measure

    def appends(self, nodes: int, writers: list[int], batch: int = 1, clients: int = 32) -> Figures:
        flags = f"--nodes {nodes} --clients {clients} --batch {batch} --for {int(self.seconds * 1000)}ms"
        rows = evener_bench(f"append {flags} --writers {','.join(map(str, writers))}")["rows"]
        # The last row with batches is the one with 16 writers.
        return {appends_of(row["writers"]) if row["batch"] == 1 else BULK: row["events_per_s"] for row in rows}

    def latency(self) -> Figures:
        row = evener_bench(f"steady --tail --for {int(self.seconds * 1000)}ms")
        return {P50: row["p50_ms"], P99: row["p99_ms"]}

    def commands(self, program: Path, nodes: int, streams: int, clients: int) -> float:
        flags = f"--nodes {nodes} --streams {streams} --clients {clients} --for {int(self.seconds * 1000)}ms"
        figure = "pure_per_s" if nodes > 1 else "commands_per_s"
        return float(evener_bench(f"commands {flags}", "--program", program)[0][figure])


class Program:
    """A program that stays up, and so stays warm. It answers each line of its input with one line."""

    def __init__(self, bench: Bench, *command: object) -> None:
        self.bench, self.process = bench, bench.start(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ask(self, request: object) -> str:
        return ask_all([self], request)[0]


def ask_all(programs: list[Program], request: object) -> list[str]:
    """Lets programs work on a request at the same time, and returns their answers."""
    for program in programs:
        # The missing answer reports a program that has exited.
        with suppress(BrokenPipeError):
            print(request, file=program.process.stdin, flush=True)
    answers = []
    for program in programs:
        output = program.process.stdout
        if not (output and select.select([output], [], [], TIMEOUT)[0] and (answer := output.readline())):
            raise program.bench.failed(f"no answer to `{request}`")
        answers.append(answer)
    return answers


def evener(nodes: int, measure: Callable[[], Figures]) -> Side:
    """Returns the side of `evener bench`, which starts new nodes for each measurement."""
    return Side("Evener", FSYNC[nodes], measure, needs_warm_up=False)


def warm_up(side: Side) -> None:
    """Repeats all workloads of a side until their rates stop rising."""
    best: Figures = {}
    calm = 0
    for number in range(WARM_PASSES_MAX):
        rates = {name: rate for name, rate in side.measure().items() if name.endswith("/s)")}
        print(f"warm-up {number + 1}, {side.name}, {side.durability}: {rates}", file=sys.stderr)
        calm = 0 if any(rate > best.get(name, 0) * RISE for name, rate in rates.items()) else calm + 1
        best = {name: max(rate, best.get(name, 0)) for name, rate in rates.items()}
        if calm == WARM_PASSES:
            return
    raise Failed(f"the rates of {side.name} still rise after {WARM_PASSES_MAX} passes; raise --seconds")


def evener_bench(arguments: str, *more: object) -> Any:
    return json.loads(run(EVENER, "bench", *arguments.split(), *more, "-o", "json"))


def commands_of(clients: int) -> str:
    return f"{clients} client{'s' if clients > 1 else ''} (commands/s)"


def appends_of(writers: int) -> str:
    return f"{writers} writer{'s' if writers > 1 else ''} (events/s)"


def spawn(command: tuple[object, ...], options: dict[str, Any]) -> subprocess.Popen[str]:
    try:
        return subprocess.Popen([str(word) for word in command], text=True, process_group=0, **options)
    except FileNotFoundError:
        raise Failed(f"{command[0]} is not installed; see tests/compare/README.md") from None


def kill(process: subprocess.Popen[str]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run(*command: object, **options: Any) -> str:
    process = spawn(command, {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | options)
    try:
        output, errors = process.communicate(timeout=TIMEOUT)
    except subprocess.TimeoutExpired as error:
        raise Failed(str(error)) from None
    finally:
        kill(process)
    if process.returncode:
        raise Failed(f"{process.args!r} failed:\n{output[-1000:]}{errors[-2000:]}")
    return output


def found(pattern: str, text: str) -> str:
    """Returns the last match."""
    if matches := re.findall(pattern, text):
        return str(matches[-1])
    raise Failed(f"expected {pattern} in:\n{text[-2000:]}")


def listens(port: int) -> bool:
    with socket.create_connection((HOST, port)):
        return True
