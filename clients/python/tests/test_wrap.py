"""The context manager around all handlers of a worker."""

import re
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass

import pytest
from databases import drivers, execute
from orms import Step
from support import ONE_ATTEMPT, Working, causes, passed, until

from evener import Component, Event, Skip, aggregate


@aggregate(types=["noted"])
@dataclass
class Nothing:
    def evolve(self, event):
        pass


def test_each_kind_of_handler_is_wrapped_and_no_hook(kind, evener_node, evener_client):
    inside, seen = set(), []

    @contextmanager
    def wrap(call):
        inside.add(type(call))
        yield
        inside.remove(type(call))

    async def handle(call):
        seen.append((type(call).__name__, type(call) in inside))

    parts = [Component("a", handle), Component("b", handle, batch=4), Component("c", handle, aggregate=Nothing)]
    evener_client.append(Event("t", subject="s"))
    with Working(kind, evener_node.url, parts, wrap=wrap, before_replay=handle, create={"segments": 3}):
        evener_client.caught_up("p")
        assert (sorted(seen), inside) == ([("Batch", True), ("Delivery", True), ("Process", True)], set())
        evener_client.admin.processor_reset("p", to="beginning")
        assert until(lambda: seen[3:])[0] == ("Reset", False)


def test_a_wrapper_cannot_make_an_event_handled_by_accident(kind, evener_node, evener_client):
    @contextmanager
    def manager(subject):
        if subject != "never yields":
            with suppress(ZeroDivisionError):
                yield
        if subject == "skips":
            raise Skip

    def wrap(delivery):
        return None if delivery.event.subject == "no manager" else manager(delivery.event.subject)

    evener_client.append([Event("t", subject=it) for it in ("swallows", "never yields", "no manager", "skips")])
    with Working(kind, evener_node.url, lambda _: 1 / 0, wrap=wrap, create=ONE_ATTEMPT):
        passed(evener_client)
    found = {name: re.findall(r"\((\w+Error)\)", cause)[0] for name, cause in causes(evener_client).items()}
    assert found == {"swallows": "ZeroDivisionError", "never yields": "RuntimeError", "no manager": "TypeError"}


@drivers("postgresql+asyncpg")
def test_a_wrapper_has_the_transaction_and_surrounds_the_flush(database, evener_client):
    failures = set()

    @asynccontextmanager
    async def wrap(delivery):
        await execute(delivery, f"SET LOCAL app.tenant = '{delivery.event.subject}'")
        try:
            yield
        except Exception as error:
            failures.add((delivery.event.subject, type(error).__name__))
            raise

    database.query("ALTER TABLE steps ADD tenant TEXT DEFAULT current_setting('app.tenant', true) CHECK (tenant<>'e')")
    evener_client.append([Event("t", subject=tenant) for tenant in "abcdef"])
    with database.working(lambda it: it.transaction.add(Step(position=0)), wrap=wrap, create=ONE_ATTEMPT):
        passed(evener_client)
    assert database.query("SELECT tenant FROM steps ORDER BY 1") == list("abcdf")
    assert failures == {("e", "IntegrityError")}


def test_a_wrapper_that_would_fail_every_event_is_refused(evener_client):
    def undecorated(_):
        yield

    @asynccontextmanager
    async def needs_a_loop(_):
        yield

    for wrap in (undecorated, needs_a_loop, suppress(Skip)):
        with pytest.raises(TypeError, match="contextmanager"):
            evener_client.work("p", print, wrap=wrap)
