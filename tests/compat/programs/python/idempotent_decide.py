"""From 0.4.0: a pure decision at the follower, with an idempotency key and an upcaster. Each request is repeated."""

import os
import sys
from dataclasses import dataclass

from evener import Client, Event, aggregate, event_type


@event_type("placed.v2", upcast={"placed": lambda old: {"cents": old["euros"] * 100}})
@dataclass
class Placed:
    cents: int


@aggregate(types=[Placed])
@dataclass
class Order:
    cents: int = 0

    def evolve(self, event):
        self.cents += event.data.cents


def pay(order):
    if not order.cents:
        raise LookupError("unknown order")
    return Event("paid", order.cents)


leader, follower = Client(os.environ["LEADER"]), Client(os.environ["FOLLOWER"])
for order in sys.argv[1:]:
    leader.append(Event("placed", {"euros": 2}, subject=order))
    for _ in range(2):
        print(order, follower.decide(pay, aggregate=Order, stream=order, idempotency_key=order).already_stored)
print([event.data for event in leader.read(types=["paid"])])
