"""One Axon application: on Evener and on Axon's JPA event store, and with two kinds of processors."""

import json
import statistics
import time
import uuid
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

from bench import EVENER, FSYNC, HERE, HOST, TIMEOUT, Bench, Figures, Side, found, kill, listens, run
from node import Node
from stores import start_postgres

SAMPLE = HERE.resolve().parents[1] / "integrations/axon/sample"
RATE = 50
# The JIT compiler needs far longer than one measurement.
WARM_UP_SECONDS = 30
BACKLOG_ACCOUNTS = 200


def compare(bench: Bench) -> None:
    run("mvn", "--quiet", "--batch-mode", "package", cwd=SAMPLE)
    programs, port = start_postgres(bench)
    address = f"{HOST}:{bench.port()}"
    Node(bench, "--axon-listen", address)

    def side(name: str, database: str, uses_server: str) -> Side:
        run(programs / "createdb", "-h", HOST, "-p", port, "-U", "postgres", database)
        url = f"--spring.datasource.url=jdbc:postgresql://{HOST}:{port}/{database}?user=postgres"
        server = [f"--axon.axonserver.servers={address}", f"--axon.axonserver.enabled={uses_server}"]
        bank = Bank(bench, url, *server, "--bank.statements=false")
        bank.rate(16, WARM_UP_SECONDS)
        return Side(name, FSYNC[1], bank.measure)

    peer = "Axon's JPA store on PostgreSQL " + found(r"SQL\) ([\d.]+)", run(programs / "postgres", "--version"))
    bench.interleave(side("Evener", "evener", "true"), side(peer, "jpa", "false"))


def compare_processors(bench: Bench) -> None:
    run("mvn", "--quiet", "--batch-mode", "package", cwd=SAMPLE)
    programs, port = start_postgres(bench)
    address = f"{HOST}:{bench.port()}"
    server = Node(bench, "--axon-listen", address).url

    def side(name: str, context: str, prefix: str, *settings: str) -> Side:
        run(programs / "createdb", "-h", HOST, "-p", port, "-U", "postgres", context)
        run(EVENER, "context", "create", context, "--server", server)
        properties = [
            f"--spring.datasource.url=jdbc:postgresql://{HOST}:{port}/{context}?user=postgres",
            "--spring.datasource.hikari.maximum-pool-size=20",
            f"--axon.axonserver.servers={address}",
            f"--axon.axonserver.context={context}",
            *(f"--axon.eventhandling.processors.statements.{setting}" for setting in settings),
        ]
        return Side(name, FSYNC[1], Pair(bench, server, f"{prefix}:{context}:statements", properties).measure, False)

    pooled = ["mode=pooled", "source=eventStore", "batch-size=50", "thread-count=4"]
    bench.interleave(
        side("Evener", "stream", "axon-stream"),
        side("Axon's pooled processor with a JPA token store", "pooled", "axon", *pooled),
    )


class Pair:
    """Two instances that share the projection `statements`. Each measurement kills the second one."""

    def __init__(self, bench: Bench, server: str, processor: str, properties: list[str]) -> None:
        self.bench, self.server, self.processor, self.properties = bench, server, processor, properties
        self.first = Bank(bench, *properties)
        self.balances = processor.replace("axon-stream", "axon").replace("statements", "balances")
        bench.until(lambda: all(name in self.evener("processor", "list") for name in (processor, self.balances)))
        self.catch_up(50)

    def measure(self) -> Figures:
        second = Bank(self.bench, *self.properties)
        self.bench.until(self.is_shared)
        self.catch_up(50)
        rate = self.catch_up(100)
        self.bench.until(self.is_shared)
        prefix, begun = uuid.uuid4().hex, time.monotonic()
        kill(second.process)
        count = self.first.load(f"events?prefix={prefix}&accounts=64&each=1")
        self.bench.until(lambda: self.projected(prefix) == count)
        return {"catch-up (events/s)": rate, "takeover (ms)": (time.monotonic() - begun) * 1000}

    def catch_up(self, each: int) -> float:
        """Returns the rate at which a backlog is projected, from its first event on."""
        prefix = uuid.uuid4().hex
        self.evener("processor", "pause", self.processor)
        count = self.first.load(f"events?prefix={prefix}&accounts={BACKLOG_ACCOUNTS}&each={each}")
        self.evener("wait", "caught-up", self.balances)
        self.evener("processor", "resume", self.processor)
        self.bench.until(lambda: self.projected(prefix))
        begun = time.monotonic()
        while self.projected(prefix) < count:
            if time.monotonic() - begun > TIMEOUT:
                raise self.bench.failed("the projection does not catch up")
            time.sleep(0.2)
        return float(count) / (time.monotonic() - begun)

    def is_shared(self) -> bool:
        shown = json.loads(self.evener("processor", "show", self.processor, "-o", "json"))
        owners = [segment.get("owner") for segment in shown["segments"]]
        if self.processor.startswith("axon:"):
            return len(set(owners)) == 2 and owners.count(owners[0]) == len(owners) // 2 and None not in owners
        workers = json.loads(self.evener("cluster", "status", "-o", "json")).get("workers", [])
        return [worker["segments"] for worker in workers if worker["processor"] == self.processor] == [8, 8]

    def projected(self, prefix: str) -> int:
        return sum(row["events"] for row in self.first.request("GET", f"/statements?prefix={prefix}"))

    def evener(self, *arguments: str) -> str:
        return run(EVENER, *arguments, "--server", self.server)


class Bank:
    """An instance of the sample."""

    def __init__(self, bench: Bench, *properties: str) -> None:
        self.bench, self.port = bench, bench.port()
        java = ["java", "-XX:+UseSerialGC", "-Xms512m", "-jar", SAMPLE / "target/bank.jar"]
        self.process = bench.start(*java, f"--server.port={self.port}", *properties)
        bench.until(lambda: listens(self.port), self.process)

    def measure(self) -> Figures:
        seconds = self.bench.seconds
        latencies = self.load(f"latencies?count={int(RATE * seconds)}&perSecond={RATE}")
        percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
        return {
            "1 sender (commands/s)": self.rate(1, seconds),
            "16 senders (commands/s)": self.rate(16, seconds),
            **{f"command to projection at {RATE}/s, p{rank} (ms)": percentiles[rank - 1] for rank in (50, 99)},
        }

    def rate(self, senders: int, seconds: float) -> float:
        return float(self.load(f"throughput?senders={senders}&millis={int(seconds * 1000)}"))

    def load(self, path: str) -> Any:
        return self.request("POST", f"/load/{path}")

    def request(self, method: str, path: str) -> Any:
        with closing(HTTPConnection(HOST, self.port, timeout=TIMEOUT)) as connection:
            connection.request(method, path)
            answer = connection.getresponse()
            if answer.status != 200:
                raise self.bench.failed(f"{path} failed: {answer.read().decode()}")
            return json.load(answer)
