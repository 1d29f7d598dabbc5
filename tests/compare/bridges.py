"""The bridges beside each broker's own benchmark tool, and beside a release, with one node and one broker."""

import os
import time
from collections.abc import Callable
from functools import partial
from itertools import count
from pathlib import Path
from statistics import mean

from bench import EVENER, HERE, HOST, PAYLOAD, STREAMS, Bench, Failed, Figures, Side, found, listens
from jvm import driver
from kafka import NEVER, Kafka
from languages import RELEASE, release_binary
from node import Node

OUT, IN = "bridge out, against the tool's producer (events/s)", "bridge in, against the tool's consumer (events/s)"
# The size of one of these events as a structured CloudEvent.
MESSAGE_BYTES = 380
# Where `.ci/install` puts the broker and its Erlang.
RABBITMQ = HERE.parents[1] / "target/ci/rabbitmq"
DURABILITY = "the broker's, and fsync on 1 node"
# New names for topics, bridges and contexts.
NAMES = (f"round{number}" for number in count())


def with_kafka(bench: Bench) -> None:
    kafka = Kafka(bench, 1)
    messages, target = int(bench.seconds * 200_000), partial(create_topic, kafka)

    def tools() -> Figures:
        target(topic := next(NAMES))
        produced = kafka.produce(topic, MESSAGE_BYTES, messages)
        flags = f"--bootstrap-server {kafka.servers} --topic {topic} --num-records {messages}"
        # The last column leaves out the time for joining the group.
        return {OUT: produced, IN: float(found(r", ([\d.]+)\s*$", kafka.ask(f"consumer-perf-test {flags}")))}

    compare(bench, messages, target, Side(kafka.name, "1 node, no fsync", tools))


def against_release(bench: Bench) -> None:
    release, kafka = release_binary(), Kafka(bench, 1)

    def side(name: str, binary: Path) -> Side:
        bridges = Bridges(bench, int(bench.seconds * 100_000), binary)

        def measure() -> Figures:
            topic = next(NAMES)
            return {"bridge out (events/s)": bridges.outbound(topic, create_topic(kafka, topic)[0])}

        # A round that only warms up.
        measure()
        return Side(name, DURABILITY, measure, needs_warm_up=False)

    bench.interleave(side("Evener", EVENER), side(f"Evener {RELEASE.name}", release))


def create_topic(kafka: Kafka, name: str) -> tuple[str, str]:
    """Returns the arguments of an outbound and an inbound bridge."""
    kafka.ask(f"create {name} 1 {NEVER} 1")
    return (f"kafka://{kafka.servers} --topic {name}",) * 2


def with_rabbitmq(bench: Bench) -> None:
    if not RABBITMQ.is_dir():
        raise Failed(f"{RABBITMQ} is missing; run .ci/install")
    port, messages = bench.port(), int(bench.seconds * 25_000)
    variables = {
        "HOME": bench.folder,
        "PATH": f"{RABBITMQ}/bin:{os.environ['PATH']}",
        "ERL_EPMD_ADDRESS": HOST,
        "ERL_EPMD_PORT": bench.port(),
        "RABBITMQ_DIST_PORT": bench.port(),
        "RABBITMQ_NODENAME": "compare@localhost",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
        "RABBITMQ_CONFIG_FILE": bench.file("rabbitmq.conf", f"listeners.tcp.1 = {HOST}:{port}"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": bench.file("plugins", "[]."),
        "RABBITMQ_MNESIA_BASE": bench.folder / "rabbitmq",
        "RABBITMQ_LOG_BASE": bench.folder,
    }
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    bench.start("epmd", env=environment)
    bench.until(lambda: listens(port), bench.start(RABBITMQ / "lib/rabbitmq/sbin/rabbitmq-server", env=environment))
    url = f"amqp://{HOST}:{port}"
    tool, name = driver(bench, url), found(r"RabbitMQ \d[\d.]+", (bench.folder / "log").read_text())

    def rate(kind: str, flags: str) -> float:
        output = tool.ask(f"perf-test --uri {url} --quorum-queue --queue events --size {MESSAGE_BYTES} {flags}")
        return float(found(rf"{kind} rate avg: (\d+)", output))

    def tools() -> Figures:
        return {
            OUT: rate("sending", f"--consumers 0 --confirm 512 --pmessages {messages}"),
            IN: rate("receiving", f"--producers 0 --qos 512 --multi-ack-every 100 --cmessages {messages}"),
        }

    target = (f"{url} --exchange= --routing-key events", f"{url} --queue events")
    compare(bench, messages, lambda _: target, Side(name, "quorum queue, fsync on 1 node", tools))


def compare(bench: Bench, events: int, target: Callable[[str], tuple[str, str]], peer: Side) -> None:
    bridges = Bridges(bench, events, EVENER)

    def measure() -> Figures:
        outbound, inbound = target(name := next(NAMES))
        return {OUT: bridges.outbound(name, outbound), IN: bridges.inbound(name, inbound)}

    # A round that only warms up.
    peer.measure()
    measure()
    bench.interleave(Side("Evener", DURABILITY, measure, needs_warm_up=False), peer)


class Bridges:
    """A node with a backlog. Each measurement starts a new bridge, which moves all those events."""

    def __init__(self, bench: Bench, events: int, binary: Path) -> None:
        self.bench, self.events, self.node = bench, events, Node(bench, binary=binary)
        self.node.append({"type": "bench.v1", "subject": f"s{n % STREAMS}", "data": PAYLOAD} for n in range(events))

    def outbound(self, name: str, target: str) -> float:
        return self.rate(f"out {name} {target}", lambda: mean(self.node.tokens(name)))

    def inbound(self, name: str, source: str) -> float:
        def stored() -> int:
            return next(int(context["head"]) for context in self.node.get("/contexts") if context["name"] == name)

        self.node.run(f"context create {name}")
        return self.rate(f"in {name} {source} --context {name}", stored)

    def rate(self, arguments: str, moved: Callable[[], float]) -> float:
        """Returns the rate from the bridge's first progress on, which leaves out its start."""
        bridge = self.bench.start(self.node.binary, "bridge", *arguments.split(), "--server", self.node.url)
        self.bench.until(moved, bridge)
        first, begun = moved(), time.monotonic()
        self.bench.until(lambda: moved() == self.events, bridge)
        elapsed = time.monotonic() - begun
        bridge.terminate()
        bridge.wait()
        return (self.events - first) / elapsed
