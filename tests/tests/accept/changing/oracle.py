"""Compares the table that queries read, and what the process manager has recorded, with a fold of the log."""

import sqlite3
import subprocess
from collections import defaultdict
from contextlib import closing
from typing import NamedTuple

from load import TIMEOUT

from evener import Client, Event

STATUS = {"placed": "open", "paid": "paid", "settled": "paid", "expired": "expired", "returned": "returned"}
STOCK = {"open": "reserved", "paid": "shipped", "expired": "released", "returned": "released"}
HISTORIES = (["open"], ["open", "expired"], ["open", "paid"], ["open", "paid", "returned"])


class Expected(NamedTuple):
    """The behaviour that the steps change."""

    items: tuple[str, ...] = ("lamp",)
    has_quantity: bool = False
    releases_returns: bool = False


def check(client: Client, expected: Expected) -> None:
    """The load continues, so the events that were stored during the check may or may not have taken effect."""
    before = streams(client)
    wait = ["./evener", "wait", "caught-up", "order-table", "fulfilment", "--strict", f"--timeout={TIMEOUT}s"]
    subprocess.run(wait, check=True, stdout=subprocess.DEVNULL)
    with closing(sqlite3.connect("orders.db", timeout=TIMEOUT)) as database:
        rows = {f"order-{order}": row for order, *row in database.execute("SELECT * FROM current_orders")}
    after = streams(client)
    assert rows and rows.keys() <= after.keys(), rows
    for stream in [stream for stream in after if stream.startswith("order-")]:
        events, row = after[stream], rows.get(stream)
        assert statuses(events) in HISTORIES, f"{stream} was {statuses(events)}"
        prefixes = [events[:count] for count in range(len(before[stream]), len(events) + 1)]
        folds = [row_of(prefix, item, expected) for prefix in prefixes for item in expected.items]
        assert row in folds, f"{stream} has the row {row}, and not one of {folds}"
        stock, folds = verbs(after[f"fulfilment/{stream}"]), [stock_of(prefix, expected) for prefix in prefixes]
        assert stock in folds, f"the item of {stream} was {stock}, and not one of {folds}"
    print(f"checked {len(rows)} orders")


def row_of(events: list[Event], item: str, expected: Expected) -> list[object] | None:
    if not events:
        return None
    quantity = [events[0].data.get("quantity", 1)] if expected.has_quantity else []
    return [item, statuses(events)[-1], len(events), *quantity]


def stock_of(events: list[Event], expected: Expected) -> list[str]:
    steps = [STOCK[status] for status in statuses(events) if status != "returned" or expected.releases_returns]
    return [verb for step in steps for verb in ([step] if step == "reserved" else [step, "process-ended"])]


def statuses(events: list[Event]) -> list[str]:
    return [STATUS[verb] for verb in verbs(events)]


def verbs(events: list[Event]) -> list[str]:
    return [event.type.split(".")[1] for event in events]


def streams(client: Client) -> dict[str, list[Event]]:
    found = defaultdict(list)
    for event in client.read():
        found[event.subject].append(event)
    return found
