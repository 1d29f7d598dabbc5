"""Runs the comparisons that the command line selects, and reports them."""

import argparse
import json
import signal
import sys
import time
from dataclasses import asdict
from pathlib import Path

import axon
import bridges
import commands
import kafka
import languages
import parallel
import replay
import report
import stores
import uma
import workers
from bench import EVENER, Bench, Failed, run

PEERS = {
    "kafka": kafka.compare,
    "nats": stores.nats,
    "redis": stores.redis,
    "umadb": uma.compare,
    "postgres": commands.cached,
    "postgres-uncached": commands.uncached,
    "postgres-standby": commands.replicated,
    "psycopg": languages.python,
    "pg": languages.typescript,
    "managers": workers.managers,
    "inserts": workers.against_inserts,
    "kafka-consumer": workers.against_kafka,
    "parallel-consumer": parallel.compare,
    "segments": replay.compare,
    "axon": axon.compare,
    "axon-processors": axon.compare_processors,
    "kafka-bridge": bridges.with_kafka,
    "rabbitmq-bridge": bridges.with_rabbitmq,
    "projections": languages.projections,
    "workers-release": workers.against_release,
    "kafka-bridge-release": bridges.against_release,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/compare/run", description="Benchmark Evener against other systems")
    parser.add_argument("peers", nargs="*", metavar="PEER", help=f"{', '.join(PEERS)} [default: all]")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each measurement [default: 3]")
    parser.add_argument("--seconds", type=float, default=2, help="length of one measurement [default: 2]")
    parser.add_argument("--chart", type=Path, default="target/compare.svg", help="[default: %(default)s]")
    parser.add_argument("--json", action="store_true", help="print the values of all rounds, and no table or chart")
    options = parser.parse_args()
    if unknown := set(options.peers) - set(PEERS):
        parser.error(f"unknown peer {min(unknown)}; choose from {', '.join(PEERS)}")
    if options.rounds < 1 or options.seconds < 0.1:
        parser.error("--rounds must be at least 1, and --seconds at least 0.1")
    if not EVENER.is_file():
        parser.error(f"{EVENER} is missing; build it as tests/compare/README.md says, or set COMPARE_EVENER")
    options.chart.parent.mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    lines: list[report.Line] = []
    failed = []
    for peer in options.peers or PEERS:
        begun = time.monotonic()
        try:
            with Bench(options.rounds, options.seconds, lines) as bench:
                PEERS[peer](bench)
        except Failed as error:
            print(f"error: {peer}: {error}", file=sys.stderr)
            failed.append(peer)
        print(f"{peer} took {time.monotonic() - begun:.0f} s", file=sys.stderr)
    groups = [(line.peer, line.their_durability) for line in lines]
    lines.sort(key=lambda line: groups.index((line.peer, line.their_durability)))
    if options.json:
        print(json.dumps([asdict(line) for line in lines], indent=2))
        return 1 if failed else 0
    print(f"{run(EVENER, '--version').strip()}: medians of {options.rounds} rounds of {options.seconds:g} s.\n")
    print(report.table(lines))
    print("\nA ratio above 1 means that Evener is ahead: a higher rate, or a shorter time.")
    options.chart.write_text(report.chart(lines), encoding="utf-8")
    if failed:
        print(f"\nIncomplete: {', '.join(failed)} failed.")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
