"""The test node's time and workers."""

import asyncio
import threading
from datetime import UTC, datetime, timedelta

import pytest
from support import ONE_ATTEMPT, TIMEOUT, until

from evener import AsyncClient, Client, EvenerError, Event, Timer, background

DAY = timedelta(days=1)


@pytest.fixture
def client(kind):
    return Client if kind == "sync" else AsyncClient


def test_a_year_of_renewals_passes(client, evener_node, evener_client):
    def renew(delivery):
        delivery.emit(Timer.after_event("renewal", 30 * DAY, Event("renewed")))

    start = evener_node.now
    assert abs(start - datetime.now(UTC)) < DAY, "each test has its own time"
    evener_node.run("p", renew, client=client)
    evener_client.append(Event("subscribed"))
    evener_node.advance((29 * DAY).total_seconds())
    assert evener_client.head() == 1
    evener_node.advance(336 * DAY)
    days = [round((it.recorded_ms / 1000 - start.timestamp()) / DAY.total_seconds()) for it in evener_client.read()]
    assert (days, round((evener_node.now - start) / DAY)) == (list(range(0, 365, 30)), 365)
    with pytest.raises(ValueError, match="cannot go back"):
        evener_node.advance(-1)


def test_a_failure_ends_an_advance_unless_it_is_allowed(evener_node, evener_client):
    start = evener_node.now
    evener_node.run("p", lambda _: 1 / 0, create=ONE_ATTEMPT)
    evener_client.append(Timer.after("x", DAY, Event("t", subject="s")))
    with pytest.raises(EvenerError, match=r"(?s)ZeroDivisionError.*EV0312"):
        evener_node.advance(10 * DAY)
    evener_node.advance(DAY, allow_failures=True)
    assert round((evener_node.now - start) / DAY) == 2


def test_a_timeout_names_the_processor_whose_worker_is_stopped(evener_node, evener_client):
    evener_node.run("mails", print).stop()
    evener_client.append(Event("t"))
    with pytest.raises(EvenerError, match=r"mails.*EV0606"):
        evener_node.settle(timeout=0)


def test_a_crash_fails_the_start_or_the_next_settle(client, evener_node, evener_client, monkeypatch):
    with pytest.raises(EvenerError, match="EV0300"):
        evener_node.run("p", print, client=client, create=False)
    worker = evener_node.run("p", print, client=client, create=ONE_ATTEMPT)
    monkeypatch.setattr("evener.worker.handling.Handling.deliver", lambda *_, **__: 1 / 0)
    evener_client.append(Event("t"))
    until(worker._ended.done)
    with pytest.raises(ZeroDivisionError):
        evener_node.settle()


def test_asyncio_workers_share_a_loop_that_ends_with_the_node(evener_node, evener_client):
    loops = []
    for name in "ab":
        evener_node.run(name, lambda _: loops.append(asyncio.get_running_loop()), client=AsyncClient)
    evener_client.append(Event("t"))
    evener_node.settle()
    assert loops[0] is loops[1]
    evener_node.close()
    until(loops[0].is_closed)


def test_a_handler_that_hangs_does_not_hang_the_test(evener_node, evener_client, monkeypatch):
    begun, release = threading.Event(), threading.Event()
    worker = evener_node.run("p", lambda _: begun.set() or release.wait(TIMEOUT))
    evener_client.append(Event("t"))
    until(begun.is_set)
    with monkeypatch.context() as patch, pytest.raises(TimeoutError, match="still runs"):
        patch.setattr(background, "STOP_TIMEOUT", 0.01)
        worker.stop()
    release.set()


def test_a_timer_without_a_delay_emits_on_a_condition(evener_node, evener_client):
    def renew(delivery):
        subject = delivery.event.subject
        unless = {"types": ["cancelled"], "tags": [subject]}
        delivery.emit(Timer.after(subject, 0, Event("renewed", subject=subject), unless=unless))

    evener_client.append([Event("due", subject="a"), Event("due", subject="b"), Event("cancelled", tags=["a"])])
    evener_node.run("renewals", renew, types=["due"])
    evener_node.advance(timedelta(seconds=1))
    assert [event.subject for event in evener_client.read(types=["renewed"])] == ["b"]
