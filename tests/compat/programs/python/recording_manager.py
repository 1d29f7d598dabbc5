"""From 0.4.0: a process manager without `types`, which ships an order for any event that it does not know."""

from dataclasses import dataclass

from evener import Client, Event, aggregate


@aggregate(types=["seen"])
@dataclass
class Order:
    def evolve(self, event):
        pass


def manage(process):
    print(process.event.type)
    if process.event.type == "placed":
        process.record(Event("seen"))
    if process.event.type != "shipped":
        process.emit(Event("shipped", subject="order-1"))


with Client() as client:
    client.work("p", manage, aggregate=Order, create={"segments": 1})
