"""From 0.3.0: a process manager without `types`, which answers its own record with one of the same type."""

from dataclasses import dataclass

from evener import Client, Event, aggregate


@aggregate(types=["counted"])
@dataclass
class Order:
    left: int = 3

    def evolve(self, event):
        self.left = event.data


def manage(process):
    if process.event.type == "shipped":
        return
    if process.state.left > 0:
        process.record(Event("counted", process.state.left - 1))
    else:
        process.emit(Event("shipped", subject="order-1"))


with Client() as client:
    client.work("p", manage, aggregate=Order, create={"segments": 1, "sequencing": "whole"})
