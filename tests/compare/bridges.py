"""The bridges beside each broker's own benchmark tool, with one node and one broker."""

import json
import os
import time
from collections.abc import Callable
from itertools import count
from typing import Any
from urllib.request import ProxyHandler, build_opener

from bench import EVENER, HERE, HOST, PAYLOAD, Bench, Failed, Figures, Side, found, listens, run
from jvm import Driver
from kafka import NEVER, Kafka

OUT, IN = "bridge out, against the tool's producer (events/s)", "bridge in, against the tool's consumer (events/s)"
# The size of one of these events as a structured CloudEvent.
MESSAGE_BYTES = 380
# Where `.ci/install` puts the broker and its Erlang.
RABBITMQ = HERE.parents[1] / "target/ci/rabbitmq"


def with_kafka(bench: Bench) -> None:
    kafka, topics = Kafka(bench, 1), count()
    messages = int(bench.seconds * 200_000)

    def target(name: str) -> tuple[str, str]:
        kafka.ask(f"create {name} 1 {NEVER}")
        return (f"kafka://{kafka.servers} --topic {name}",) * 2

    def tools() -> Figures:
        target(topic := f"tool{next(topics)}")
        produced = kafka.produce(topic, MESSAGE_BYTES, messages)
        flags = f"--bootstrap-server {kafka.servers} --topic {topic} --num-records {messages}"
        # The last column leaves out the time for joining the group.
        return {OUT: produced, IN: float(found(r", ([\d.]+)\s*$", kafka.ask(f"consumer-perf-test {flags}")))}

    compare(bench, int(bench.seconds * 25_000), target, Side(kafka.name, "1 node, no fsync", tools))


def with_rabbitmq(bench: Bench) -> None:
    if not RABBITMQ.is_dir():
        raise Failed(f"{RABBITMQ} is missing; run .ci/install")
    port, messages = bench.port(), int(bench.seconds * 10_000)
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
    driver, name = Driver(bench, url), found(r"RabbitMQ \d[\d.]+", (bench.folder / "log").read_text())

    def rate(kind: str, flags: str) -> float:
        output = driver.ask(f"perf-test --uri {url} --quorum-queue --queue events --size {MESSAGE_BYTES} {flags}")
        return float(found(rf"{kind} rate avg: (\d+)", output))

    def tools() -> Figures:
        return {
            OUT: rate("sending", f"--consumers 0 --confirm 512 --pmessages {messages}"),
            IN: rate("receiving", f"--producers 0 --qos 512 --multi-ack-every 100 --cmessages {messages}"),
        }

    target = (f"{url} --exchange= --routing-key events", f"{url} --queue events")
    compare(bench, messages, lambda _: target, Side(name, "quorum queue, fsync on 1 node", tools))


def compare(bench: Bench, events: int, target: Callable[[str], tuple[str, str]], peer: Side) -> None:
    server, numbers, http = bench.node(), count(), build_opener(ProxyHandler({}))
    event = {"source": "/compare", "type": "bench.v1", "data": PAYLOAD}
    lines = (json.dumps(event | {"id": str(number), "subject": f"s{number % 10_000}"}) for number in range(events))
    run(EVENER, "import", bench.file("events.ndjson", *lines), "--server", server)

    def get(path: str) -> Any:
        with http.open(server + path) as answer:
            return json.load(answer)

    def rate(arguments: str, done: Callable[[], int]) -> float:
        begun, bridge = time.monotonic(), bench.start(EVENER, "bridge", *arguments.split(), "--server", server)
        bench.until(lambda: done() == events, bridge)
        elapsed = time.monotonic() - begun
        bridge.terminate()
        bridge.wait()
        return events / elapsed

    def bridges() -> Figures:
        outbound, inbound = target(name := f"bridge{next(numbers)}")
        run(EVENER, "context", "create", name, "--server", server)

        def published() -> int:
            return min(int(segment["token"]) for segment in get(f"/processors/{name}")["segments"])

        def stored() -> int:
            return next(int(context["head"]) for context in get("/contexts") if context["name"] == name)

        out = rate(f"out {name} {outbound}", published)
        return {OUT: out, IN: rate(f"in {name} {inbound} --context {name}", stored)}

    # A round that only warms up.
    peer.measure()
    bridges()
    bench.interleave(Side("Evener", "the broker's, and fsync on 1 node", bridges), peer)
