"""Runs Java programs with the options of Kafka's start scripts."""

import select
import subprocess

from bench import HERE, TIMEOUT, TOOLS, Bench, run

JARS = TOOLS / "jars"
OPTIONS = "-server -Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"


def java() -> list[str]:
    if not JARS.exists():
        run("mvn", "-q", "-B", "-f", HERE / "pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={JARS}")
    return ["java", *OPTIONS.split(), "-Duser.language=en", "-Duser.country=US", "-cp", f"{JARS}/*"]


class Driver:
    """`Driver.java`, which lives as long as the comparison, so that the clients stay compiled."""

    def __init__(self, bench: Bench, servers: str) -> None:
        self.bench = bench
        pipe = subprocess.PIPE
        self.process = bench.start(*java(), HERE / "Driver.java", servers, stdin=pipe, stdout=pipe)

    def ask(self, command: str) -> str:
        print(command, file=self.process.stdin, flush=True)
        ready, _, _ = select.select([self.process.stdout or 0], [], [], TIMEOUT)
        if ready and self.process.stdout and (answer := self.process.stdout.readline()):
            return answer
        raise self.bench.failed(f"no answer to `{command}`")
