"""A process's result depends on the log, and not on lag, copies or retention; and a process can end."""

import os
import re
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import Mock

import pytest
from support import TIMEOUT, Working, causes, until

from evener import Client, Event, Timer, aggregate
from evener.testing import Node

ENDED = "evener.process-ended.v1"


@aggregate(snapshot="count.v1", snapshot_every=2)
@dataclass
class Count:
    count: int = 0

    def evolve(self, event):
        assert event.type == "counted"
        self.count += 1


class Counter:
    """A manager that notes the state which each event meets, and ends at the data "end"."""

    def __init__(self):
        self.states = []

    def __call__(self, process):
        self.states.append(process.state.count)
        if process.event.data == "end":
            process.end()
            process.end()
        process.record(Event("counted"))


def managing(kind, node, handler, types=("stepped",)):
    return Working(kind, node.url, handler, aggregate=Count, types=types)


def lockouts(kind, node, window):
    """Runs the example of the README, with a window of so many seconds."""
    readme = (Path(__file__).parents[1] / "README.md").read_text()
    names = {"client": Mock(), "__name__": __name__}
    exec(re.search(r"## Process managers.*?```python\n(.*?)```", readme, re.S)[1], names)
    names["WINDOW"] = window
    (_, handler), options = names["client"].work.call_args
    return Working(kind, node.url, handler, **options)


def fail(client, users):
    client.append([Event("login-failed", subject=user) for user in users])


def step(client, *steps, subject="a"):
    client.append([Event("stepped", data, subject) for data in steps])


def settle(client):
    client.caught_up("p", timeout=TIMEOUT)
    assert not causes(client)


def subjects(client, kind):
    return sorted(event.subject for event in client.read(types=[kind], erased="skip"))


def pending(client):
    return [timer["key"] for timer in client.admin.timer_list()["timers"]]


def evener(*arguments):
    subprocess.run([os.environ.get("EVENER_BINARY", "evener"), *arguments], check=True, timeout=TIMEOUT)


def test_the_lockout_is_right_after_an_outage_of_its_worker(evener_node, evener_client, kind):
    client = evener_client
    fail(client, "aabbb")
    last_ms = next(client.read(backwards=True)).recorded_ms
    until(lambda: time.time() * 1000 > last_ms + 600)
    fail(client, "a")
    with lockouts(kind, evener_node, window=0.5):
        until(lambda: len(subjects(client, ENDED)) >= 2)
        settle(client)
    assert (subjects(client, "locked"), subjects(client, ENDED), pending(client)) == (["b"], ["p/a", "p/b"], [])


def test_the_lockout_is_right_after_a_copy(evener_node, evener_client, kind):
    fail(evener_client, "aabbbcccc")
    with lockouts(kind, evener_node, window=3600):
        settle(evener_client)
    with Node() as node, Client(node.url) as client:
        evener("copy", evener_node.url, node.url)
        with lockouts(kind, node, window=3600):
            settle(client)
            assert (client.head(), pending(client)) == (evener_client.head(), ["p/a", "p/c"])
            fail(client, "abc")
            settle(client)
        assert (subjects(client, "locked"), pending(client)) == (["a", "b", "c"], ["p/b", "p/c"])


def test_an_event_that_is_handled_again_meets_the_same_state(evener_node, evener_client, kind):
    step(evener_client, *range(5))
    for _ in range(2):
        with managing(kind, evener_node, counter := Counter()):
            settle(evener_client)
        assert counter.states == [0, 1, 2, 3, 4]
        evener_client.admin.processor_delete("p")


@pytest.mark.parametrize("change", [Timer.cancel("k"), Timer.after("k", 3600, Event("stepped"))])
def test_a_manager_does_not_get_a_timer_that_it_has_superseded(evener_node, evener_client, kind, change):
    def remind(process):
        seen.append(process.event.data)
        process.emit(Timer.after("k", 0, Event("stepped", "late", "a")) if process.event.data == "set" else change)

    client, seen = evener_client, []
    client.admin.timer_pause()
    step(client, "set")
    with managing(kind, evener_node, remind):
        settle(client)
    step(client, "change")
    client.admin.timer_resume()
    until(lambda: len(subjects(client, "stepped")) == 3)
    with managing(kind, evener_node, remind):
        settle(client)
    assert seen == ["set", "change"]


def test_a_manager_without_types_gets_its_records_but_does_not_record_them_again(evener_node, evener_client, kind):
    step(evener_client, 1, 2)
    with managing(kind, evener_node, counter := Counter(), types=()):
        until(lambda: evener_client.head() >= 4)
        settle(evener_client)
    assert (sorted(counter.states), evener_client.head()) == ([0, 0, 0, 1], 4)


def test_a_process_ends_with_its_timers_and_starts_afresh(evener_node, evener_client, kind):
    def remind(process):
        counter(process)
        process.emit(Timer.after(f"k{process.event.data}", 3600, Event("late")))

    client, counter = evener_client, Counter()
    step(client, 1, 2, "end", 3, 4)
    with managing(kind, evener_node, remind):
        settle(client)
    assert (counter.states, pending(client)) == ([0, 1, 2, 0, 1], ["k3", "k4"])
    [end] = client.read(types=[ENDED])
    assert (end.subject, end.revision, end.data, end.source) == ("p/a", 3, None, "/evener/processors/p")


def test_loads_and_decisions_start_afresh_at_an_end(evener_client):
    client = evener_client
    for kinds, count in (["counted"] * 2, 2), ([ENDED], 0), (["counted"], 1), (["counted", ENDED], 0), (["counted"], 1):
        client.append([Event(kind, subject="p/a") for kind in kinds])
        for types in (), ["counted"]:
            loaded = client.load(Count, stream="p/a", types=types)
            assert (loaded.state.count, loaded.revision) == (count, client.head() - 1)
    client.decide(lambda events: Event("seen", len(events)), stream="p/a")
    assert next(client.read(types=["seen"])).data == 1


@pytest.mark.parametrize(("kind", "flags"), [("sync", []), ("asyncio", ["--drop-stubs"])])
def test_a_state_outlasts_the_retention_period_until_its_process_ends(evener_node, evener_client, kind, flags):
    client = evener_client
    with managing(kind, evener_node, counter := Counter()):
        evener("context", "retain", "default", "1s", "--yes", "--server", evener_node.url, *flags)
        step(client, 1, 2, 3)
        settle(client)
        client.append(Event("younger", subject="s"))
        until(lambda: not subjects(client, "younger"))
        step(client, 4)
        settle(client)
        assert counter.states == [0, 1, 2, 3]
        step(client, "end")
        until(lambda: not list(client.read(erased="skip")))
        step(client, 5, 6)
        settle(client)
    assert counter.states[4:] == [4, 0, 1]
