"""The state of a process manager comes with its deliveries."""

import threading
from dataclasses import dataclass

from support import TIMEOUT, Working, causes, until

from evener import Event, aggregate
from evener.reading import LoadCursor


@aggregate(types=["counted"])
@dataclass
class Count:
    count: int = 0

    def evolve(self, _):
        self.count += 1


def managing(kind, node, handler):
    create = {"segments": 1, "retry": {"attempts": 1}}
    return Working(kind, node.url, handler, aggregate=Count, types=["stepped"], create=create)


def test_up_to_128_records_need_no_read_call_unless_they_are_too_long(kind, evener_node, evener_client, monkeypatch):
    reads, seen, begin = [], [], LoadCursor.begin
    monkeypatch.setattr(LoadCursor, "begin", lambda cursor: reads.append(cursor) or begin(cursor))

    def count(process):
        seen.append((process.state.count, bool(reads)))
        process.record(Event("counted", "x" * (128 << 10) if process.state.count == 128 else 1))

    evener_client.append([Event("stepped", key="a") for _ in range(131)])
    with managing(kind, evener_node, count):
        until(lambda: len(seen) == 131)
    assert seen == [(records, records > 128) for records in range(131)]


def test_a_state_that_waits_in_a_run_is_discarded_when_its_events_are_erased(evener_node, evener_client):
    seen, gate = [], threading.Event()

    def count(process):
        if process.event.data is not None:
            seen.append(process.event.data)
            gate.wait(TIMEOUT)
        process.record(Event("counted"))

    with managing("sync", evener_node, count):
        # These make the runs long.
        evener_client.append([Event("stepped", key=f"k{nth}") for nth in range(200)])
        until(lambda: list(evener_client.read(stream="p/k199")))
        evener_client.append([Event("stepped", "first", key="k0"), Event("stepped", "second", key="k1")])
        until(lambda: seen)
        evener_client.admin.erase(stream="p/k1", reason="a test")
        gate.set()
        until(lambda: len(seen) > 1 or causes(evener_client))
    assert seen == ["first"]
    assert "EV0111" in str(causes(evener_client))
