"""One Axon application, on Evener and on Axon's JPA event store."""

import json
import statistics
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

from bench import FSYNC, HERE, HOST, TIMEOUT, Bench, Figures, Side, found, listens, run
from stores import start_postgres

SAMPLE = HERE.resolve().parents[1] / "integrations/axon/sample"
RATE = 50


def compare(bench: Bench) -> None:
    run("mvn", "--quiet", "--batch-mode", "package", cwd=SAMPLE)
    programs, port = start_postgres(bench)
    address = f"{HOST}:{bench.port()}"
    bench.node("--axon-listen", address)

    def side(name: str, database: str, uses_server: str) -> Side:
        run(programs / "createdb", "-h", HOST, "-p", port, "-U", "postgres", database)
        url = f"--spring.datasource.url=jdbc:postgresql://{HOST}:{port}/{database}?user=postgres"
        bank = Bank(bench, url, f"--axon.axonserver.servers={address}", f"--axon.axonserver.enabled={uses_server}")
        return Side(name, FSYNC[1], bank.measure)

    peer = "Axon's JPA store on PostgreSQL " + found(r"SQL\) ([\d.]+)", run(programs / "postgres", "--version"))
    bench.interleave(side("Evener", "evener", "true"), side(peer, "jpa", "false"))


class Bank:
    """An instance of the sample that has warmed up."""

    def __init__(self, bench: Bench, *properties: str) -> None:
        self.bench, self.port = bench, bench.port()
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms512m", "-jar", SAMPLE / "target/bank.jar"]
        process = bench.start(*java, f"--server.port={self.port}", *properties)
        bench.until(lambda: listens(self.port), process)
        self.rate(16, 3 * bench.seconds)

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
        with closing(HTTPConnection(HOST, self.port, timeout=TIMEOUT)) as connection:
            connection.request("POST", f"/load/{path}")
            answer = connection.getresponse()
            if answer.status != 200:
                raise self.bench.failed(f"{path} failed: {answer.read().decode()}")
            return json.load(answer)
