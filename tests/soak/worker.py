"""A worker for two processors: one projects deposits into the SQLite file in its argument, one emits receipts."""

import logging
import os
import sys
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from pathlib import Path

from projection import ADD, INSERT, PLANNED
from resources import HANDLER

from evener import Client, Delivery, Event, Retry, Sqlite


def project(delivery: Delivery) -> None:
    name_thread()
    event = delivery.event
    delivery.transaction.execute(INSERT, (event.position, event.id, event.subject, event.data["cents"]))
    delivery.transaction.execute(ADD, (event.subject, event.data["cents"]))
    fail_sometimes(delivery)


def emit(delivery: Delivery) -> None:
    name_thread()
    event = delivery.event
    data = {"key": f"receipt-{event.id}", "cents": event.data["cents"]}
    delivery.emit(Event("receipted", data, subject=f"receipts-{event.subject}"))
    fail_sometimes(delivery)


def name_thread() -> None:
    """Lets the check of resources tell the threads of the handler pool from all others."""
    Path("/proc/thread-self/comm").write_text(HANDLER)


def fail_sometimes(delivery: Delivery) -> None:
    """Fails the first attempt at one event in a hundred. Its effects must vanish, and its sequence must wait."""
    if delivery.attempt == 1 and delivery.event.data["cents"] % 100 == 0:
        logging.info(PLANNED)
        raise Retry("planned", after=0.5)


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    client, pool, database = Client(), ThreadPoolExecutor(), Sqlite(sys.argv[1])
    works = [
        pool.submit(client.work, "balances", project, create=False, database=database),
        pool.submit(client.work, "receipts", emit, create=False),
    ]
    ended = wait(works, return_when=FIRST_COMPLETED).done.pop()
    logging.error("a work has ended", exc_info=ended.exception())
    os._exit(1)


main()
