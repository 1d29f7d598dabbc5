"""An order service: an order expires unless it is paid in time. `../README.md` describes it."""

import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Literal

from evener import Client, Delivery, EvenerError, Event, Process, Reset, SetAside, Sqlite, Timer, aggregate, event_type

USAGE = "usage: orders place SECONDS ITEM ORDER... | pay ORDER... | work DATABASE"


@event_type("order.placed.v1")
@dataclass
class Placed:
    order: str
    item: str


@event_type("order.paid.v1")
@dataclass
class Paid:
    order: str


@event_type("order.expired.v1")
@dataclass
class Expired:
    order: str


ORDER_EVENTS = [Placed, Paid, Expired]
Status = Literal["unknown", "open", "paid", "expired"]
STATUS_AFTER: dict[type, Status] = {Placed: "open", Paid: "paid", Expired: "expired"}

# Decisions: each reads an order, and appends to its stream unless that has changed meanwhile.


class Refused(Exception):
    """The reason why a command does not fit its order."""


@aggregate(types=ORDER_EVENTS)
@dataclass
class Order:
    status: Status = "unknown"

    def evolve(self, event: Event) -> None:
        self.status = STATUS_AFTER[type(event.data)]

    def place(self, order: str, item: str, seconds: int) -> tuple[Placed, Timer]:
        if self.status != "unknown":
            raise Refused("it exists already")
        # The timer fires only if the order still has no other event.
        return Placed(order, item), Timer.after(stream(order), seconds, Expired(order), expect={stream(order): 0})

    def pay(self, order: str) -> tuple[Paid, Timer]:
        match self.status:
            case "open":
                return Paid(order), Timer.cancel(stream(order))
            case "unknown":
                raise Refused("it does not exist")
            case "paid":
                raise Refused("it is paid already")
            case "expired":
                raise Refused("it has expired")


def stream(order: str) -> str:
    """Returns the stream of an order, which is also the key of its deadline."""
    return f"order-{order}"


# The process manager: it remembers the item of each order until it is shipped or released.


@event_type("stock.reserved.v1")
@dataclass
class Reserved:
    item: str


@event_type("stock.shipped.v1")
@dataclass
class Shipped:
    item: str


@event_type("stock.released.v1")
@dataclass
class Released:
    item: str


@aggregate(types=[Reserved, Shipped, Released])
@dataclass
class Fulfilment:
    reserved: str | None = None

    def evolve(self, event: Event) -> None:
        self.reserved = event.data.item if isinstance(event.data, Reserved) else None


def fulfil(process: Process[Fulfilment]) -> None:
    match process.event.data, process.state.reserved:
        case Placed(item=item), None:
            process.record(Reserved(item))
        case Paid(), str(item):
            process.record(Shipped(item))
        case Expired(), str(item):
            process.record(Released(item))
        case _:
            raise SetAside("the event does not fit what is reserved")
    if process.state.reserved is None:
        process.end()


# The projection: its rows and its progress commit in one transaction, so it counts each event once.

TABLE = "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, item TEXT, status TEXT, events INTEGER)"
WRITE = "INSERT INTO orders VALUES (?, ?, ?, 1) ON CONFLICT DO UPDATE SET status = excluded.status, events = events + 1"


def project(delivery: Delivery) -> None:
    data = delivery.event.data
    item = data.item if isinstance(data, Placed) else None
    delivery.transaction.execute(WRITE, (data.order, item, STATUS_AFTER[type(data)]))


def clear(reset: Reset) -> None:
    if reset.start > 0:
        raise ValueError("cannot undo single events: reset with --to beginning")
    reset.transaction.execute("DELETE FROM orders")


def work(client: Client, path: str) -> None:
    database = Sqlite(path, setup=lambda connection: connection.execute(TABLE))
    # The worker in the main thread receives the signals. With one `stop`, both end if either does.
    run = partial(client.work, types=ORDER_EVENTS, stop=threading.Event())
    projection = partial(run, database=database, before_replay=clear, share_transactions=True)
    with ThreadPoolExecutor() as threads:
        table = threads.submit(projection, "order-table", project)
        run("fulfilment", fulfil, aggregate=Fulfilment)
    table.result()


def decide(client: Client, orders: list[str], done: str, decision: Callable[..., tuple[Placed | Paid, Timer]]) -> None:
    for order in orders:
        try:
            client.decide(partial(decision, order=order), aggregate=Order, stream=stream(order), pure=True)
            print(f"{order}: {done}")
        except Refused as why:
            print(f"{order}: refused, because {why}")


def main(client: Client, arguments: list[str]) -> None:
    match arguments:
        case ["place", seconds, item, *orders] if seconds.isdecimal():
            decide(client, orders, "placed", partial(Order.place, item=item, seconds=int(seconds)))
        case ["pay", *orders]:
            decide(client, orders, "paid", Order.pay)
        case ["work", path]:
            work(client, path)
        case _:
            sys.exit(USAGE)


if __name__ == "__main__":
    try:
        with Client() as client:
            main(client, sys.argv[1:])
    except EvenerError as error:
        sys.exit(str(error))
