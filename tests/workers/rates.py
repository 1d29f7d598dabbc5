"""Measures the rate at which workers project events into PostgreSQL, in interleaved runs."""

import argparse
import json
import shlex
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from suite import oracles
from suite.cluster import Cluster
from suite.processes import wait
from suite.program import Worker
from suite.projection import Postgres
from suite.scenario import step

#: The worker's variables in each mode.
MODES = {
    "single": {"WORKER_BATCH": None, "WORKER_NO_SHARING": "1"},
    "shared": {"WORKER_BATCH": None, "WORKER_NO_SHARING": None},
    "batches": {"WORKER_BATCH": 256, "WORKER_NO_SHARING": None},
}
KEY_COUNT = 1000
APPEND_EVENTS = 2000


def main():
    options = parse_options()
    commands = ({"rust": options.rust} if options.rust else {}) | dict(options.worker)
    modes = [options.mode] if options.mode else list(MODES)
    rates = {(name, mode): [] for mode in modes for name in commands}
    with tempfile.TemporaryDirectory() as folder, closing(Cluster(options.evener, Path(folder), [])) as cluster:
        cluster.start()
        events = append_backlog(cluster, options.events)
        for run in range(options.runs):
            for name, mode in rates:
                rate = measure(options, cluster, Path(folder), events, commands[name], MODES[mode])
                rates[name, mode].append(rate)
                print(f"run {run + 1}, {name}, {mode}: {rate:,.0f} events/s", file=sys.stderr)
    if options.json:
        print(json.dumps([{"worker": name, **{mode: rates[name, mode] for mode in modes}} for name in commands]))
    else:
        print_table(commands, modes, rates)


def parse_options():
    def named_command(text):
        name, command = text.split("=", 1)
        return name, shlex.split(command)

    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--evener", required=True, metavar="BINARY", help="Run the nodes with this program")
    add("--postgres", required=True, metavar="URL", help="Create temporary databases on this PostgreSQL server")
    add("--rust", metavar="COMMAND", type=shlex.split, help="Compare with this worker program")
    add("--worker", action="append", default=[], metavar="NAME=COMMAND", type=named_command, help="Measure this one")
    add("--events", type=int, default=400_000, metavar="N", help="Append this many events first")
    add("--seconds", type=float, default=5, metavar="S", help="End a run after this time, or before the last events")
    add("--runs", type=int, default=3, metavar="N", help="Take the median of this many runs")
    add("--segments", type=int, default=6, metavar="N", help="Give the processor this many segments")
    add("--mode", choices=MODES, help="Measure only this kind of handler")
    add("--json", action="store_true", help="Print the rates of all runs as JSON")
    options = parser.parse_args()
    if not (options.rust or options.worker):
        parser.error("pass --rust or --worker")
    return options


def append_backlog(cluster, count):
    events = [(position, f"key-{position % KEY_COUNT}", position // KEY_COUNT + 1) for position in range(count)]
    for first in range(0, count, APPEND_EVENTS):
        cluster.append([step(key, n) for _, key, n in events[first : first + APPEND_EVENTS]])
    return events


def measure(options, cluster, folder, events, command, mode):
    """Returns the events per second of one worker with a new processor and a new database."""
    name = f"rate-{time.monotonic_ns()}"
    with ExitStack() as cleanup:
        projection = cleanup.enter_context(closing(Postgres(options.postgres)))
        # The processor is paused until the worker is connected to all nodes, so that its start is not measured.
        cluster.change("/processors", name=name, remote=True, types=["step"], segments=options.segments)
        cluster.change(f"/processors/{name}/pause")
        variables = {"EVENER_SERVER": cluster.urls, "WORKER_PROCESSOR": name, "WORKER_CREATE": json.dumps({})}
        variables |= {"WORKER_DATABASE": projection.url, "WORKER_HANG": None, **mode}
        worker = Worker(command, folder, name, variables)
        cleanup.callback(worker.kill)

        def is_connected():
            worker.check()
            listed = cluster.get("/status/cluster")["workers"]
            return sum(entry["processor"] == name for entry in listed) == len(cluster.nodes)

        wait("the worker is connected to all nodes", is_connected)
        cluster.change(f"/processors/{name}/resume")
        rate = sample(projection, len(events), options.seconds, options.segments * (mode["WORKER_BATCH"] or 16) * 2)
        worker.stop()
        cluster.change(f"/processors/{name}/pause")
        check_prefixes(events, projection.rows())
    return rate


def sample(projection, count, seconds, warm_up):
    """Returns the rate of insertions after the first `warm_up` rows, and before the segments run out of events."""

    def inserted():
        return projection.connection.execute("SELECT coalesce(max(id), 0) FROM steps").fetchone()[0]

    wait("the worker has warmed up", lambda: inserted() >= warm_up, inserted)
    first, began = inserted(), time.monotonic()
    wait("the run is over", lambda: inserted() >= 0.8 * count or time.monotonic() - began >= seconds, inserted)
    last, took = inserted(), time.monotonic() - began
    if took < min(1, seconds):
        sys.exit(f"the events were handled within {took:.2f} s, which is too short to measure; raise --events")
    return (last - first) / took


def check_prefixes(events, rows):
    """Fails unless the table has exactly the first events of each key."""
    last = {key: n for _, key, n in rows}
    expected = [(position, key, n) for position, key, n in events if n <= last.get(key, 0)]
    if violation := next(oracles.projection(expected, rows), None):
        sys.exit(f"the projection is wrong: {violation}")


def print_table(names, modes, rates):
    """Prints each rate with its ratio to that of the first worker."""
    first = next(iter(names))
    print("| Worker | " + " | ".join(f"{mode.capitalize()}, events/s (range) | Ratio" for mode in modes) + " |")
    print("|---|" + "--:|--:|" * len(modes))
    for name in names:
        cells = [name]
        for mode in modes:
            runs = rates[name, mode]
            median, of_first = statistics.median(runs), statistics.median(rates[first, mode])
            cells += [f"{median:,.0f} ({min(runs):,.0f} to {max(runs):,.0f})", f"{median / of_first:.2f}"]
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
