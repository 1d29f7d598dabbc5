"""Handlers that wait: TypeScript workers against Confluent's Parallel Consumer, and one worker against the ideal."""

import json
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from typing import Any

from bench import FSYNC, HERE, STREAMS, Bench, Failed, Figures, Program, Side
from confluent_kafka import Producer
from jvm import JARS, java
from kafka import NEVER, Kafka
from languages import DATA, TOP, typescript_of
from node import Node

PARTITIONS = 16
#: The default number of calls of a process on both sides.
SLOTS = 16
BUSY_KEYS = 16
#: In multiples of `--seconds`: the least time to adapt, and the time that a backlog takes at the ideal rate.
ADAPTATION, BACKLOG = 15, 5
#: The seconds without a newly handled event after which the remaining events count as lost.
STALLED = 60
PROCESSOR = "waiting"

Events = Iterator[dict[str, Any]]


@dataclass(frozen=True)
class Scenario:
    title: str
    #: The milliseconds of a call on each instance.
    waits: tuple[int, ...]
    #: Whether the calls of an instance queue for one resource, which limits its capacity.
    is_limited: bool = False
    is_skewed: bool = False
    slots: int = SLOTS

    @property
    def name(self) -> str:
        return f"{self.title} (events/s)"

    def ideal(self) -> float:
        """Returns the summed capacity of the instances, in events per second."""
        return sum((1 if self.is_limited else self.slots) * 1000 / wait for wait in self.waits)

    def arguments(self) -> list[object]:
        return [self.slots, "limited" if self.is_limited else "unlimited", *self.waits]

    def events(self, numbers: range, variant: int) -> Events:
        """Yields events whose keys differ by `variant`, so that no single outcome of a hash decides all rounds."""
        for number in numbers:
            group, place = divmod(number, 5)
            if not self.is_skewed:
                key = f"account-{number % STREAMS}"
            elif place < 4:
                key = f"busy-{(group * 4 + place) % BUSY_KEYS}"
            else:
                key = f"account-{group % STREAMS}"
            yield {"id": str(number), "source": "/compare", "type": "paid", "subject": f"{variant}-{key}", "data": DATA}


SCENARIOS = [
    Scenario("4 equal instances", (50,) * 4),
    Scenario("3 instances, one 20 times slower", (50, 50, 1000)),
    # With calls of 50 ms, the one process of all instances could be CPU-bound.
    Scenario("32 instances", (200,) * 32),
    Scenario("8 limited instances, skewed keys", (10,) * 8, is_limited=True, is_skewed=True),
]
MANY_SLOTS = Scenario("1 TypeScript worker with 1,000 slots", (50,), slots=1000)

#: A function that starts the instances of a scenario, and returns their program and a function that appends events.
Start = Callable[[Bench, Scenario], tuple[Program, Callable[[Events], None]]]


def compare(bench: Bench) -> None:
    start = evener(bench)
    with Bench(bench.rounds, bench.seconds, bench.lines) as own:
        own.interleave(side(own, "Evener", FSYNC[1], start, SCENARIOS), peer(own))
    ideal = Side("The ideal rate", "none", lambda: {MANY_SLOTS.name: MANY_SLOTS.ideal()}, needs_warm_up=False)
    bench.interleave(side(bench, "Evener", FSYNC[1], start, [MANY_SLOTS]), ideal)


def evener(bench: Bench) -> Start:
    command = typescript_of(bench, TOP, HERE / "parallel.mjs")

    def start(own: Bench, scenario: Scenario) -> tuple[Program, Callable[[Events], None]]:
        node = Node(own)
        workers = Program(own, *command, node.url, PROCESSOR, *scenario.arguments())
        own.until(lambda: node.tokens(PROCESSOR), workers.process)

        def append_while_paused(events: Events) -> None:
            node.run(f"processor pause {PROCESSOR}")
            node.append(events)
            node.run(f"processor resume {PROCESSOR}")

        # Importing the one large backlog takes seconds of CPU time, which the worker would otherwise lack.
        return workers, append_while_paused if scenario is MANY_SLOTS else node.append

    return start


def peer(bench: Bench) -> Side:
    kafka, topics = Kafka(bench, 1), (f"events-{number}" for number in count())
    # This is the partitioner of Kafka's Java client.
    settings = {"bootstrap.servers": kafka.servers, "partitioner": "murmur2_random", "queue.buffering.max.messages": 0}

    def start(own: Bench, scenario: Scenario) -> tuple[Program, Callable[[Events], None]]:
        topic = next(topics)
        kafka.ask(f"create {topic} 1 {NEVER} {PARTITIONS}")
        producer = Producer(settings)

        def append(events: Events) -> None:
            for event in events:
                producer.produce(topic, json.dumps(event), event["subject"])
            if producer.flush(60):
                raise bench.failed("Kafka has not taken all messages")

        return Program(own, *java(), HERE / "Parallel.java", kafka.servers, topic, *scenario.arguments()), append

    version = next(JARS.glob("parallel-consumer-core-*")).stem.split("-")[-1]
    return side(bench, f"Parallel Consumer {version} on {kafka.name}", "1 node, no fsync", start, SCENARIOS)


def side(bench: Bench, name: str, durability: str, start: Start, scenarios: list[Scenario]) -> Side:
    variants = count()

    def measure() -> Figures:
        variant = next(variants)
        return {scenario.name: rate(bench, name, start, scenario, variant) for scenario in scenarios}

    return Side(name, durability, measure, needs_warm_up=False)


def rate(bench: Bench, name: str, start: Start, scenario: Scenario, variant: int) -> float:
    """Lets new instances handle one backlog after another, and returns the rate of the first after the adaptation."""
    size = int(scenario.ideal() * BACKLOG * bench.seconds)
    with Bench(bench.rounds, bench.seconds, bench.lines) as own:
        program, append = start(own, scenario)
        appended, loaded = 0, 0.0
        while True:
            program.ask("start")
            append(scenario.events(range(appended, appended + size), variant))
            appended += size
            seconds, repeated = drain(program, appended, f"{name}, {scenario.title}")
            progress = f"{size / seconds:,.0f} of {scenario.ideal():,.0f} events/s, {repeated} repeated so far"
            print(f"{name}, {scenario.title}, after {loaded:.0f} s: {progress}", file=sys.stderr)
            if loaded >= ADAPTATION * bench.seconds:
                return size / seconds
            loaded += seconds


def drain(program: Program, appended: int, what: str) -> tuple[float, int]:
    """Waits until every event is handled. Returns the seconds that the last backlog took, and the repeated calls."""
    known, progressed = 0, time.monotonic()
    while True:
        handled, repeated, reordered, millis = map(int, program.ask("count").split())
        if reordered:
            raise Failed(f"{what}: {reordered} events were handled after a later event of their key")
        if handled == appended:
            return millis / 1000, repeated
        if handled > known:
            known, progressed = handled, time.monotonic()
        if time.monotonic() - progressed > STALLED:
            raise program.bench.failed(f"{what}: {appended - handled} of {appended} events were not handled")
        time.sleep(0.1)
