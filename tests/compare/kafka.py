"""Three Kafka brokers, with and without a flush before each acknowledgement."""

import subprocess
from functools import partial

from bench import BULK, HOST, P50, P99, PAYLOAD, Bench, Figures, Side, appends_of, evener, evener_bench, found, run
from jvm import JARS, driver, java

NEVER = 2**63 - 1
WRITERS = [1, 64]
TAKEOVER = "slowest event when the leader is killed (ms)"
#: The events of a batch on both sides, and what Kafka adds to each.
BATCH, RECORD_BYTES = 1000, 10


class Kafka:
    """Brokers that are also the controllers."""

    def __init__(self, bench: Bench, size: int) -> None:
        self.bench = bench
        brokers, controllers = ([f"{HOST}:{bench.port()}" for _ in range(size)] for _ in range(2))
        for node in range(size):
            settings = bench.file(
                f"{node}.properties",
                "process.roles=broker,controller",
                f"node.id={node}",
                f"log.dirs={bench.folder}/kafka-{node}",
                f"listeners=PLAINTEXT://{brokers[node]},CONTROLLER://{controllers[node]}",
                "controller.listener.names=CONTROLLER",
                "controller.quorum.voters=" + ",".join(f"{voter}@{at}" for voter, at in enumerate(controllers)),
                f"min.insync.replicas={size // 2 + 1}",
                f"offsets.topic.replication.factor={size}",
                "offsets.topic.num.partitions=1",
                # Closed segments are deleted, or the warm-up would fill the disk.
                "log.retention.bytes=1048576",
                "log.retention.check.interval.ms=10000",
                "log.segment.delete.delay.ms=1000",
                "group.initial.rebalance.delay.ms=0",
            )
            run(*java(), "kafka.tools.StorageTool", "format", "-t", "compare", "-c", settings)
        self.name = "Kafka " + next(JARS.glob("kafka-clients-*")).stem.split("-")[-1]
        self.servers = ",".join(brokers)
        self.brokers = [self.start(node) for node in range(size)]
        self.ask = driver(bench, self.servers).ask

    def start(self, node: int) -> subprocess.Popen[str]:
        return self.bench.start(*java(), "kafka.Kafka", f"{node}.properties")

    def produce(self, topic: str, size: int, count: int) -> float:
        flags = f"--topic {topic} --record-size {size} --num-records {count} --throughput -1"
        settings = f"bootstrap.servers={self.servers} acks=all batch.size={BATCH * (size + RECORD_BYTES)} linger.ms=5"
        output = self.ask(f"producer-perf-test {flags} --command-property {settings}")
        return float(found(rf"\b{count} records sent, ([\d.]+) records/sec", output))

    def side(self, topic: str, durability: str) -> Side:
        millis = int(self.bench.seconds * 1000)
        bulk = self.bench.sized(partial(self.produce, topic, len(PAYLOAD)), 20_000)

        def measure() -> Figures:
            rates = {appends_of(count): float(self.ask(f"writers {topic} {count} {millis}")) for count in WRITERS}
            p50, p99, _ = map(float, self.ask(f"paced {topic} {millis} 0").split())
            return rates | {BULK: bulk(), P50: p50, P99: p99}

        return Side(self.name, durability, measure)

    def takeover(self, topic: str) -> Figures:
        leader = int(self.ask(f"leader {topic}"))
        slowest = self.ask(f"paced {topic} 1000 {self.brokers[leader].pid}").split()[2]
        self.brokers[leader].wait()
        self.brokers[leader] = self.start(leader)
        self.ask(f"leader {topic}")
        return {TAKEOVER: float(slowest)}


def compare(bench: Bench) -> None:
    kafka = Kafka(bench, 3)
    topics = {"flushed": "fsync on 3 of 3 nodes", "cached": "3 of 3 nodes, no fsync"}
    kafka.ask("create flushed 3 1 1")
    kafka.ask(f"create cached 3 {NEVER} 1")
    ours = evener(3, lambda: bench.appends(3, WRITERS, batch=BATCH) | bench.latency())
    bench.interleave(ours, *(kafka.side(*topic) for topic in topics.items()))
    # Kills come last, because a restarted broker is cold.
    killed = (Side(kafka.name, kind, partial(kafka.takeover, it), needs_warm_up=False) for it, kind in topics.items())
    bench.interleave(evener(3, takeover), *killed)


def takeover() -> Figures:
    return {TAKEOVER: evener_bench("takeover --scenario leader-killed --rounds 1")["rows"][0]["slowest_ms"]}
