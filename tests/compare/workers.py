"""Python and TypeScript workers: against each other, a release, Kafka's consumers, and inserts without Evener."""

import json
import time
from collections.abc import Callable, Iterator
from functools import partial
from importlib.metadata import version
from itertools import chain
from pathlib import Path
from typing import Any

from bench import EVENER, FSYNC, HERE, STREAM_EVENTS, STREAMS, Bench, Failed, Figures, Program, Side
from confluent_kafka import Producer
from kafka import NEVER, Kafka
from languages import DATA, KAFKAJS, RELEASE, TOP, python_of, release_binary, typescript_of, warm_up_count
from node import Node
from stores import Postgres

#: The default number of segments. Kafka gets as many partitions, and the inserts as many connections.
SEGMENTS = 16
#: The events per second for which each handler's backlog is large enough.
RATES_MAX = {"plain": 110_000, "manager": 20_000, "projection": 10_000}
TITLES = {"plain": "plain worker", "manager": "process manager", "projection": "exact projection"}
#: The sequences that a manager has in progress at any time.
LIVE_SEQUENCES = 2000
#: The seconds after a resumption that are not measured.
RAMP = 0.3

#: The command of `work.py` or `work.mjs`, by language.
Commands = dict[str, list[str]]
#: Functions that measure for so many seconds, and return a rate, by language.
Rates = dict[str, Callable[[float], float]]


def managers(bench: Bench) -> None:
    commands = commands_of(bench, TOP)
    manager, plain = (partial(figures, bench, "", workers(bench, commands, it)) for it in ("manager", "plain"))
    bench.interleave(warm("Evener", manager), warm("Evener's plain worker", plain))


def against_release(bench: Bench) -> None:
    builds = {"Evener": (EVENER, TOP), f"Evener {RELEASE.name}": (release_binary(), RELEASE)}
    commands = {top: commands_of(bench, top) for _, top in builds.values()}
    for handler in ("plain", "manager"):
        with Bench(bench.rounds, bench.seconds, bench.lines) as own:
            rates = {name: workers(own, commands[top], handler, binary) for name, (binary, top) in builds.items()}
            own.interleave(*(warm(name, partial(figures, own, handler, it)) for name, it in rates.items()))


def against_inserts(bench: Bench) -> None:
    server, commands = Postgres(bench), commands_of(bench, TOP)
    server.sql("CREATE TABLE steps (position bigint, subject text, cents int)")

    def inserts(command: list[str]) -> Callable[[float], float]:
        program = Program(bench, *command, "inserts", server.url, SEGMENTS)
        return lambda seconds: float(program.ask(seconds))

    ours = workers(bench, commands, "projection", EVENER, server.url, SEGMENTS)
    theirs = {language: warmed(bench, language, inserts(command)) for language, command in commands.items()}
    measure = partial(figures, bench, "projection")
    bench.interleave(warm("Evener", partial(measure, ours)), warm(f"{server.name} alone", partial(measure, theirs)))


def against_kafka(bench: Bench) -> None:
    kafka = Kafka(bench, 1)
    counts = {commits: int(rate * bench.seconds) for commits, rate in (("batch", 150_000), ("message", 1500))}
    kafka.ask(f"create events 1 {NEVER} {SEGMENTS}")
    # The spare messages keep the consumers fetching until the end of a measurement.
    produce(kafka, backlog(counts["batch"] * 3 // 2))
    commands = commands_of(bench, TOP)
    del commands["Python with asyncio"]
    node_js, script = commands["TypeScript"]
    consumers = {
        "Python": Program(bench, *python_of(TOP), HERE / "consume.py", kafka.servers),
        "TypeScript": Program(bench, node_js, Path(script).with_name("consume.mjs"), kafka.servers),
    }
    rates = workers(bench, commands, "plain")
    lines = {name_of("plain", f"{it}, against a commit per {per}"): (it, per) for per in counts for it in consumers}

    def ours() -> Figures:
        measured = {language: rate(bench.seconds) for language, rate in rates.items()}
        return {line: measured[language] for line, (language, _) in lines.items()}

    def theirs() -> Figures:
        return {line: float(consumers[it].ask(f"{per} {counts[per]}")) for line, (it, per) in lines.items()}

    name = f"{kafka.name} with confluent-kafka {version('confluent-kafka')} and KafkaJS {KAFKAJS}"
    bench.interleave(warm("Evener", ours), Side(name, "1 node, no fsync", theirs))


def commands_of(bench: Bench, top: Path) -> Commands:
    python = [*python_of(top), str(HERE / "work.py")]
    typescript = typescript_of(bench, top, HERE / "work.mjs", HERE / "consume.mjs")
    return {"Python": [*python, "sync"], "Python with asyncio": [*python, "asyncio"], "TypeScript": typescript}


def workers(bench: Bench, commands: Commands, handler: str, binary: Path = EVENER, *arguments: object) -> Rates:
    """Starts a node with a backlog, and a warm worker in each language. A processor is paused unless it is measured."""
    node, names = Node(bench, binary=binary), {language: f"worker{nth}" for nth, language in enumerate(commands)}
    count = int(RATES_MAX[handler] * (bench.rounds + 1) * (bench.seconds + RAMP))
    node.append(chain(*map(records, names.values()), managed(count)) if handler == "manager" else backlog(count))
    end = int(node.get("/contexts")[0]["head"])

    def rate(name: str, seconds: float) -> float:
        node.run(f"processor resume {name}")
        time.sleep(RAMP)
        first, begun = node.handled(name), time.monotonic()
        time.sleep(seconds)
        handled, took = node.handled(name) - first, time.monotonic() - begun
        node.run(f"processor pause {name}")
        if not handled:
            raise bench.failed("a worker has handled no event")
        if max(node.tokens(name)) >= end:
            raise Failed(f"a segment has run out of events at {handled / took:,.0f} events/s; raise RATES_MAX")
        return handled / took

    def start(language: str, name: str) -> Callable[[float], float]:
        worker = bench.start(*commands[language], handler, *arguments, node.url, name)
        bench.until(lambda: node.handled(name), worker)
        return warmed(bench, language, partial(rate, name))

    return {language: start(language, name) for language, name in names.items()}


def backlog(count: int) -> Iterator[dict[str, Any]]:
    return ({"type": "paid", "subject": f"account-{number % STREAMS}", "data": DATA} for number in range(count))


def managed(count: int) -> Iterator[dict[str, Any]]:
    """Yields a backlog in which a new sequence replaces each one that has 20 records. Their ages are staggered."""
    for number in range(count):
        turn, slot = divmod(number, LIVE_SEQUENCES)
        subject = f"account-{slot}-{(turn + slot % STREAM_EVENTS) // STREAM_EVENTS}"
        yield {"type": "paid", "subject": subject, "data": DATA}


def records(processor: str) -> Iterator[dict[str, Any]]:
    """Yields the earlier records of the first sequences, so that a slow worker has the same states as a fast one."""
    for age in range(STREAM_EVENTS):
        for slot in range(LIVE_SEQUENCES):
            if slot % STREAM_EVENTS > age:
                yield {"type": "counted", "subject": f"{processor}/account-{slot}-0", "data": {"cents": 1}}


def produce(kafka: Kafka, events: Iterator[dict[str, Any]]) -> None:
    producer = Producer({"bootstrap.servers": kafka.servers, "queue.buffering.max.messages": 0})
    for number, event in enumerate(events):
        producer.produce("events", json.dumps({"id": str(number), "source": "/compare"} | event), event["subject"])
    if producer.flush(60):
        raise kafka.bench.failed("Kafka has not taken all messages")


def warmed(bench: Bench, language: str, rate: Callable[[float], float]) -> Callable[[float], float]:
    left, seconds = float(warm_up_count(bench, language)), bench.seconds / 2
    while left > 0:
        left -= rate(seconds) * seconds
    return rate


def warm(name: str, measure: Callable[[], Figures]) -> Side:
    """Returns a side whose programs are warm already. More passes would use up the backlog."""
    return Side(name, FSYNC[1], measure, needs_warm_up=False)


def figures(bench: Bench, handler: str, rates: Rates) -> Figures:
    return {name_of(handler, language): rate(bench.seconds) for language, rate in rates.items()}


def name_of(handler: str, language: str) -> str:
    return f"{TITLES[handler]}, {language} (events/s)" if handler else f"{language} (events/s)"
