"""Handlers without a database."""

import asyncio
import copy
import dataclasses
import os
import pickle
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import TIMEOUT, Working, causes, passed, until, with_deadline

import evener
from evener import EvenerError, Event


def test_a_cause_has_the_message_and_the_innermost_frames(evener_node, evener_client, kind):
    def descend(depth):
        if depth == 0:
            raise ValueError("ü" * 2000 + "\n")
        descend(depth - 1)

    async def handle(delivery):
        descend(delivery.event.data)

    evener_client.append([Event("t", 0, "shallow"), Event("t", 50, "deep")])
    with Working(kind, evener_node.url, handle, create={"retry": {"attempts": 1}}):
        until(lambda: len(causes(evener_client)) == 2)
    for cause in causes(evener_client).values():
        assert cause.startswith("üü") and "ü (ValueError)\n" in cause and len(cause.encode()) <= 1024
        assert cause.endswith('in descend\n    raise ValueError("ü" * 2000 + "\\n")')
    frames = [line.rpartition(" ")[2] for line in causes(evener_client)["shallow"].splitlines()[1::2]]
    assert frames == ["handle", "descend"]


def test_a_cause_begins_with_the_message_and_then_names_the_type(evener_node, evener_client):
    class Unprintable(Exception):
        def __str__(self) -> str:
            raise TypeError

    def chained(message: str) -> Exception:
        error = RuntimeError(message)
        error.__cause__ = OSError("no route")
        return error

    errors = {
        "the card's limit is 5 (ValueError)": ValueError("the card's limit is 5"),
        "'cents' (KeyError)": KeyError("cents"),
        "first second (ValueError)": ValueError("first\n\n  second\n"),
        "TimeoutError": TimeoutError(),
        "ValueError": ValueError(" \n"),
        "Unprintable": Unprintable("hidden"),
        "not sent (RuntimeError), caused by no route (OSError)": chained("not sent"),
        f"{'x' * 467} (RuntimeError), caused by no route (OSError)": chained("x" * 2000),
        "tasks (1 sub-exception) (ExceptionGroup), caused by late (OSError)": ExceptionGroup(
            "tasks", [ExceptionGroup("inner", [OSError("late")])]
        ),
    }

    def handle(delivery: evener.Delivery) -> None:
        raise errors[delivery.event.data]

    evener_client.append([Event("t", line, f"s{nth}") for nth, line in enumerate(errors)])
    with Working("sync", evener_node.url, handle, create={"retry": {"attempts": 1}}):
        until(lambda: len(causes(evener_client)) == len(errors))
    found = causes(evener_client)
    assert [found[f"s{nth}"].splitlines()[0] for nth in range(len(errors))] == list(errors)
    assert all("in handle\n" in cause for cause in found.values())


def test_a_cause_keeps_the_programs_frames_if_a_library_fails(evener_node, evener_client, kind):
    def clone():
        copy.deepcopy([[[[[[[[[[threading.Lock()]]]]]]]]]])

    def handle(delivery):
        try:
            clone()
        except TypeError as error:
            if delivery.event.subject == "wrapped":
                raise RuntimeError("x" * 300) from error
            raise

    evener_client.append([Event("t", subject="plain"), Event("t", subject="wrapped")])
    with Working(kind, evener_node.url, handle, create={"retry": {"attempts": 1}}):
        until(lambda: len(causes(evener_client)) == 2)
    for cause in causes(evener_client).values():
        assert "in handle\n" in cause and "in clone\n" in cause and "cannot pickle" in cause
    assert "in deepcopy\n" in causes(evener_client)["plain"]


def test_retry_uses_an_attempt_and_unavailable_does_not(evener_node, evener_client, kind):
    failures, calls = [evener.Unavailable("down", after=0.05)] * 2 + [evener.Retry("busy", after=0.3)], []

    def handle(delivery):
        calls.append((delivery.attempt, time.monotonic()))
        if failures:
            raise failures.pop(0)

    evener_client.append(Event("t", subject="s"))
    with Working(kind, evener_node.url, handle, create={"retry": {"first": "1m", "max": "1m", "attempts": 2}}):
        until(lambda: len(calls) == 4)
    assert [attempt for attempt, _ in calls] == [1, 1, 1, 2]
    assert calls[3][1] - calls[2][1] > 0.25


def test_a_failing_batch_is_halved_until_its_event_is_alone(evener_node, evener_client, kind):
    handled, sizes = [], []

    def handle(batch):
        sizes.append(len(batch.events))
        if any(event.data == 13 for event in batch.events):
            raise evener.SetAside("unlucky")
        handled.extend(event.data for event in batch.events)

    with Working(kind, evener_node.url, handle, batch=32):
        # Events that wait for the worker begin with smaller batches.
        evener_client.append([Event("t", n, f"s{n}") for n in range(100)])
        passed(evener_client)
    assert (handled, max(sizes)) == ([n for n in range(100) if n != 13], 32)
    assert causes(evener_client) == {"s13": "unlucky"}


def test_events_that_wait_for_a_worker_come_in_batches(evener_node, evener_client):
    sizes = []
    with Working("sync", evener_node.url, print, batch=8):
        pass
    evener_client.append([Event("t", subject="s") for _ in range(8)])
    with Working("sync", evener_node.url, lambda batch: sizes.append(len(batch.events)), batch=8):
        evener_client.caught_up("p")
    assert sizes in ([8], [1, 7])


def test_a_batch_may_be_larger_than_any_page(evener_node, evener_client):
    sizes = []
    for n in range(12):
        evener_client.append(Event("t", "x" * 900_000, f"s{n}"))
    with Working("sync", evener_node.url, lambda batch: sizes.append(len(batch.events)), batch=256):
        evener_client.caught_up("p")
    assert sum(sizes) == 12


def test_components_fail_apart_and_name_their_sequences(evener_node, evener_client, kind):
    invoiced = []

    def customer(event):
        return event.data["customer"]

    def mail(delivery):
        raise evener.SetAside(delivery.event.type)

    components = [
        evener.Component("mails", mail, types=["paid"], sequencing=customer),
        evener.Component("invoices", lambda batch: invoiced.extend(it.position for it in batch.events), batch=8),
    ]
    evener_client.append([Event(name, {"customer": 7}, "order") for name in ("placed", "paid")])
    with Working(kind, evener_node.url, components, create={"segments": 2}):
        until(lambda: causes(evener_client) and len(invoiced) == 2)
    assert (invoiced, list(causes(evener_client).values())) == ([0, 1], ["paid"])
    assert list(causes(evener_client)) == ["7"]
    with pytest.raises(EvenerError, match="EV0301"), Working(kind, evener_node.url, components[:1], create=False):
        pass


def test_a_single_component_gets_batches(evener_node, evener_client):
    sizes = []
    evener_client.append([Event("t", subject="s") for _ in range(4)])
    with Working("sync", evener_node.url, [evener.Component("only", lambda it: sizes.append(len(it.events)), batch=4)]):
        evener_client.caught_up("p")
    assert sum(sizes) == 4 > len(sizes)


def test_a_cancelled_handler_is_told_and_its_return_does_not_count(evener_node, evener_client, kind):
    seen = []

    async def handle(delivery):
        if not seen:
            with pytest.raises(evener.Cancelled), delivery.interruptible():
                await asyncio.sleep(60)
        if len(seen) == 1:
            await asyncio.sleep(0.4)
        seen.append((delivery.attempt, delivery.cancelled, delivery.wait_cancelled(0)))

    evener_client.append(Event("t", subject="s"))
    with Working(kind, evener_node.url, handle, create=with_deadline("300ms")):
        until(lambda: seen and seen[-1][1:] == (False, False))
    assert [call[1:] for call in seen[:2]] == [(True, True)] * 2
    attempts = [call[0] for call in seen]
    assert attempts == sorted(set(attempts)), "each cancellation uses an attempt"


def test_a_handler_can_extend_its_deadline_even_if_it_blocks_the_loop(evener_node, evener_client, kind):
    seen = []

    def handle(delivery):
        before = delivery.remaining
        delivery.extend(60)
        delivery.extend(0.001)
        time.sleep(0.6)
        seen.append((before <= 0.3, delivery.remaining > 1))

    evener_client.append(Event("t", subject="s"))
    with Working(kind, evener_node.url, handle, create=with_deadline("300ms")):
        # An extension may reach the node too late. Without one, no attempt succeeds.
        until(lambda: evener_client.caught_up("p")["set_aside"]["letters"] == 0)
    assert seen[-1] == (True, True)


def test_closing_the_client_loses_no_answer(evener_node, evener_client):
    client, begun = evener.Client(evener_node.url), threading.Event()
    evener_client.append(Event("t", subject="s"))
    with ThreadPoolExecutor() as threads:
        working = threads.submit(client.work, "p", lambda _: (begun.set(), time.sleep(0.3)))
        until(begun.is_set)
        client.close()
        working.result(TIMEOUT)
    assert evener_client.caught_up("p", timeout=TIMEOUT)["set_aside"]["letters"] == 0


def test_a_delivery_is_plain_data(evener_node, evener_client):
    seen = []
    evener_client.append(Event("t"))
    with Working("sync", evener_node.url, seen.append):
        [delivery] = until(lambda: seen)
    built = evener.Delivery(**{**dataclasses.asdict(delivery), "event": delivery.event})
    assert pickle.loads(pickle.dumps(delivery)) == copy.deepcopy(delivery) == built == delivery
    built.extend(1)
    assert (built.remaining, built.cancelled, built.transaction) == (None, False, None)


def test_creation_is_logged_and_the_worker_has_a_name(evener_node, caplog, monkeypatch):
    monkeypatch.delenv("EVENER_WORKER", raising=False)
    with Working("sync", evener_node.url, id) as working:
        assert [it["name"] for it in working.listed()] == [f"{socket.gethostname()}:{os.getpid()}"]
    assert ["created the processor p" in message for message in caplog.messages] == [True]
    monkeypatch.setenv("EVENER_WORKER", "variable")
    with Working("sync", evener_node.url, id, worker="option") as working:
        assert [it["name"] for it in working.listed()] == ["option"]


@pytest.mark.parametrize(
    ("variable", "option", "shown"), [(None, None, None), ("v1", None, "v1"), ("v1", "v2", "v2"), ("v1", "", None)]
)
def test_the_status_shows_the_release(evener_node, kind, monkeypatch, variable, option, shown):
    monkeypatch.delenv("EVENER_RELEASE", raising=False)
    if variable:
        monkeypatch.setenv("EVENER_RELEASE", variable)
    with Working(kind, evener_node.url, id, release=option) as working:
        assert [it.get("release") for it in working.listed()] == [shown]


def test_a_difference_from_the_declaration_is_logged_once(evener_node, evener_client, caplog):
    evener_client.admin.processor_create("p", remote=True, segments=2)
    with Working("sync", f"{evener_node.url},{evener_node.url}", id):
        until(lambda: caplog.messages)
    assert sum("segments" in message for message in caplog.messages) == 1


def test_mistakes_in_options_are_named(evener_client):
    twice = [evener.Component("a", id)] * 2
    for message, (processor, handler, options) in {
        "from 1 to 256": ("p", id, {"batch": 1000}),
        "must be a function": ("p", None, {}),
        "same name": ("p", twice, {}),
        "to each `Component`": ("p", twice, {"batch": 2}),
        "define it with `def`": ("p", id, {"sequencing": lambda event: event.id}),
        "does not select them": ("p", id, {"types": ["a"], "create": {"types": ["b"]}}),
        "another version": ("p@2", id, {"create": {"version": 3}}),
        "must be a URL": ("p", id, {"database": "shop.db"}),
    }.items():
        with pytest.raises((TypeError, ValueError), match=message):
            evener_client.work(processor, handler, **options)
    with pytest.raises(ValueError, match="number of seconds"):
        evener.Retry(after="5s")


def test_a_worker_of_a_deleted_version_is_advised_to_stop(evener_node, evener_client):
    for version in (1, 2):
        worker = evener_node.run("p", print, create={"version": version})
        evener_node.settle()
        worker.stop()
    evener_client.admin.processor_promote("p")
    evener_client.admin.processor_delete("p@1")
    with pytest.raises(EvenerError, match="if that version was deleted, stop this worker"):
        evener_client.work("p", print)
