"""The CPU time of a replay on three nodes, with the default number of segments and with many."""

import os
import time
from pathlib import Path

from bench import FSYNC, STREAMS, Bench, Figures, Side
from node import Node

FEW, MANY = 16, 1024
NAME = f"replay with {FEW} segments, CPU time of all nodes for 1,000 events (ms)"
#: Reading the metrics costs CPU time too, so it is rare.
POLL_INTERVAL = 0.25


def compare(bench: Bench) -> None:
    bench.interleave(side(bench, FEW), side(bench, MANY))


def side(bench: Bench, segments: int) -> Side:
    # These are the nodes of `evener bench replay`, whose embedded processor `bench` only decodes each event.
    first, count = Node(bench, command="bench-node"), int(250_000 * bench.seconds)
    nodes = [first, *(Node(bench, command="bench-node", joins=first) for _ in range(2))]
    first.run("processor pause bench-emitting")
    # `processor scale` would take minutes, because it pauses between its steps.
    for _ in range(segments - FEW):
        first.text("/processors/bench/split", b"{}")
    bench.until(lambda: len(first.tokens("bench")) == segments, first.process)
    accounts = (f"account-{number % STREAMS}" for number in range(count))
    data = {"cents": 1, "memo": "x" * 100}
    first.append({"type": "bench.credited.v1", "subject": it, "data": data | {"account": it}} for it in accounts)
    # The first run warms the nodes up.
    bench.until(lambda: min(first.tokens("bench")) >= count, first.process)

    def handled() -> int:
        return sum(node.handled("bench") for node in nodes)

    def measure() -> Figures:
        end, before = handled() + count, cpu_seconds(nodes)
        first.run("processor reset bench --to beginning --yes")
        bench.until(lambda: time.sleep(POLL_INTERVAL) or handled() >= end, *(node.process for node in nodes))
        bench.until(lambda: min(first.tokens("bench")) >= count)
        return {NAME: (cpu_seconds(nodes) - before) * 1e6 / count}

    return Side(f"Evener with {segments:,} segments", FSYNC[3], measure, needs_warm_up=False)


def cpu_seconds(nodes: list[Node]) -> float:
    # The times in user and kernel mode are the 12th and 13th fields after the program's name.
    fields = (Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split() for node in nodes)
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")
