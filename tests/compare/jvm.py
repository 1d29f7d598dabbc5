"""Runs Java programs with the options of Kafka's start scripts."""

import shutil

from bench import HERE, TOOLS, Bench, Program, run

JARS = TOOLS / "jars"
OPTIONS = "-server -Xms1G -Xmx1G -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35"


def java() -> list[str]:
    pom, installed = HERE / "pom.xml", JARS / "pom.xml"
    if not installed.exists() or installed.read_text() != pom.read_text():
        shutil.rmtree(JARS, ignore_errors=True)
        run("mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", f"-DoutputDirectory={JARS}")
        shutil.copy(pom, installed)
    return ["java", *OPTIONS.split(), "-Duser.language=en", "-Duser.country=US", "-cp", f"{JARS}/*"]


def driver(bench: Bench, servers: str) -> Program:
    """Starts `Driver.java`, which lives as long as the comparison, so that the clients stay compiled."""
    return Program(bench, *java(), HERE / "Driver.java", servers)
