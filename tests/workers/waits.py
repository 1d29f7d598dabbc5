"""Measures how long a Python client waits for its own append to be handled, beside the time until the handler ends."""

import argparse
import json
import multiprocessing
import statistics
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from suite.cluster import Cluster
from suite.projection import Postgres

from evener import Client, Event

#: The first appends, which are not measured.
WARM_UP = 20


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--evener", required=True, metavar="BINARY", help="Run the nodes with this program")
    add("--postgres", required=True, metavar="URL", help="Create a temporary database on this PostgreSQL server")
    add("--appends", type=int, default=1000, metavar="N", help="Take the medians of this many appends")
    options = parser.parse_args()
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        cluster = cleanup.enter_context(closing(Cluster(options.evener, folder, [])))
        cluster.start()
        databases = {"empty": None, "projection": cleanup.enter_context(closing(Postgres(options.postgres))).url}
        addresses = [node.address for node in cluster.nodes]
        print(json.dumps([measure(addresses, name, url, options.appends) for name, url in databases.items()]))


def work(addresses, name, database, ended):
    """Handles the events of the type `name`, and records when each call ends."""

    def handle(delivery):
        if database:
            row = (delivery.event.position, delivery.event.subject, delivery.event.data, name)
            delivery.transaction.execute("INSERT INTO steps (position, key, n, worker) VALUES (%s, %s, %s, %s)", row)
        ended[delivery.event.data] = time.monotonic()

    Client(*addresses).work(name, handle, create={"types": [name]}, database=database)


def measure(addresses, name, database, appends):
    """Returns the median times from the start of an append until its answer, its handler's end and the wait's."""
    # gRPC does not survive a fork.
    context = multiprocessing.get_context("spawn")
    ended = context.RawArray("d", WARM_UP + appends)
    worker = context.Process(target=work, args=(addresses, name, database, ended))
    worker.start()
    try:
        with Client(*addresses) as client:
            times = [request(client, name, number, ended) for number in range(len(ended))]
    finally:
        worker.terminate()
        worker.join()
    medians = (1000 * statistics.median(column) for column in zip(*times[WARM_UP:], strict=True))
    return {"handler": name} | dict(zip(("append_ms", "handler_ms", "wait_ms"), medians, strict=True))


def request(client, name, number, ended):
    began = time.monotonic()
    appended = client.append(Event(name, number, subject=f"key-{number}"))
    stored = time.monotonic()
    client.handled(name, appended, timeout=60)
    waited = time.monotonic()
    assert began < ended[number] < waited, f"the wait for event {number} ended before its handler"
    return stored - began, ended[number] - began, waited - began


if __name__ == "__main__":
    main()
