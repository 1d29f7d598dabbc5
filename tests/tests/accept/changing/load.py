"""Customers who place, pay and return orders through the decisions of all running releases."""

import importlib.util
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from types import ModuleType

from evener import Client, Event, Timer

TIMEOUT = 60
PAUSE = 0.03
#: The most orders between two waits. Otherwise a slow machine would get ever longer replays.
UNAWAITED_ORDERS_MAX = 50
#: After how many seconds an order on account is paid, and would expire. Only a condition keeps it from expiring.
PAID_AFTER, TERM = 5, 9


class Load:
    def __init__(self, client: Client):
        self.client, self.returns = client, False
        self.releases: dict[str, ModuleType] = {}
        self._orders, self._orders_max, self._random = 0, 0, random.Random(1)
        self._unpaid: list[tuple[float, str]] = []
        self._lock, self._stop = threading.Lock(), threading.Event()
        self._running = ThreadPoolExecutor().submit(self._run)

    def add(self, release: str) -> None:
        spec = importlib.util.spec_from_file_location(f"release_{release}", f"release-{release}.py")
        module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        with self._lock:
            self.releases[release] = module

    def remove(self, release: str) -> None:
        with self._lock:
            del self.releases[release]

    def wait_for(self, orders: int) -> None:
        """Waits for this many further orders."""
        wanted, deadline = self._orders + orders, time.monotonic() + TIMEOUT
        self._orders_max = wanted + UNAWAITED_ORDERS_MAX
        while self._orders < wanted:
            assert not self._running.done() and time.monotonic() < deadline, "the load has stopped"
            time.sleep(PAUSE)

    def close(self) -> None:
        self._stop.set()
        self._running.result()

    def _run(self) -> None:
        while not self._stop.wait(PAUSE):
            with self._lock:
                if self._orders < self._orders_max:
                    self._order(str(self._orders), expires=self._orders % 4 == 0)
                    self._orders += 1
                    if self._orders % 4 == 0:
                        self._order_on_account(f"account{self._orders}")
                while self._unpaid and self._unpaid[0][0] < time.monotonic():
                    self._settle(self._unpaid.pop(0)[1])

    def _order_on_account(self, order: str) -> None:
        release = self._random.choice(list(self.releases.values()))
        stream, paid = release.stream(order), {"types": [release.Paid], "tags": [f"order={order}"]}
        expiry = Timer.after(stream, TERM, Event.of(release.Expired(order), subject=stream), unless=paid)
        self.client.append([Event.of(release.Placed(order, "lamp"), subject=stream), expiry])
        self._unpaid.append((time.monotonic() + PAID_AFTER, order))

    def _settle(self, order: str) -> None:
        """Pays through the newest release, and leaves the timer."""
        release = list(self.releases.values())[-1]

        def pay(state):
            return Event.of(state.pay(order)[0], tags=[f"order={order}"])

        with suppress(release.Refused):
            self.client.decide(pay, aggregate=release.Order, stream=release.stream(order))

    def _order(self, order: str, expires: bool) -> None:
        releases = self._random.sample(list(self.releases.values()), len(self.releases))
        self._decide(releases[-1], "place", order, item="lamp", seconds=1 if expires else 3600)
        if expires:
            return
        # Only the first payment may be stored, whichever release takes it.
        for release in releases:
            with suppress(release.Refused):
                self._decide(release, "pay", order)
        if self.returns and self._random.random() < 0.5:
            self.client.append(Event("order.returned.v1", {"order": order, "item": "lamp"}, subject=f"order-{order}"))

    def _decide(self, release: ModuleType, command: str, order: str, **arguments: object) -> None:
        decision = partial(getattr(release.Order, command), order=order, **arguments)
        self.client.decide(decision, aggregate=release.Order, stream=release.stream(order))
