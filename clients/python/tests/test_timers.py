"""Timers with appends, decisions and handlers."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from uuid import uuid4

import grpc
import pytest
from support import Working, causes, resolved, until

from evener import AsyncClient, Client, EvenerError, Event, Sqlite, Timer, aggregate, event_type, http
from evener.v1.evener_pb2_grpc import EventsServicer, EventsStub, add_EventsServicer_to_server

HOUR = timedelta(hours=1)


@event_type("expired", tags=["order"])
@dataclass
class Expired:
    order: int


@aggregate(types=["placed"])
@dataclass
class Orders:
    count: int = 0

    def evolve(self, _):
        self.count += 1


def run(kind, url, call):
    """Returns the result of a call with a client of this kind."""

    async def main():
        client = Client(url) if kind == "sync" else AsyncClient(url)
        try:
            return await resolved(call(client))
        finally:
            await resolved(client.close())

    return asyncio.run(main())


def pending(client, **options):
    return [timer["key"] for timer in client.admin.timer_list(**options)["timers"]]


def settled(client):
    """Returns all events, once no timer is pending."""
    until(lambda: not pending(client))
    return list(client.read())


@contextmanager
def serving(events):
    server = grpc.server(ThreadPoolExecutor(1))
    add_EventsServicer_to_server(events, server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(0)


def test_timers_fire_with_plain_and_typed_events(evener_node, evener_client, kind):
    past = datetime(1960, 1, 1, tzinfo=UTC)
    late = Event("late", 1, "s", id="mine")
    changes = [Timer.after("a", 0.2, Expired(7)), Event("placed"), Timer.at("b", past, late)]
    begun_ms = time.time_ns() // 1_000_000
    assert run(kind, evener_node.url, lambda client: client.append(iter(changes))).next == 1
    _, late, expired = settled(evener_client)
    assert (late.id, late.subject, late.data) == ("mine", "s", 1)
    assert (expired.tags, expired.data) == (["order=7"], {"order": 7})
    assert expired.recorded_ms - begun_ms >= 150


def test_conditions_are_checked_when_a_timer_is_due(evener_client):
    client = evener_client
    client.append(Event("reserved"))
    options = {
        "paid": {"unless": {"types": ["paid"]}},
        "before-marker": {"unless": {"types": ["reserved"]}, "marker": 1},
        "no-stream": {"expect": {"s": None}},
        "revision": {"expect": {"s": 0}},
    }
    assert client.admin.timer_pause()["paused"]
    client.append(Timer.after(key, 0, Event(key), **given) for key, given in options.items())
    client.append(Event("paid", subject="s"))
    assert not client.admin.timer_resume()["paused"]
    assert sorted(event.type for event in settled(client)[2:]) == ["before-marker", "revision"]


def test_a_refused_append_changes_no_timer(evener_client):
    evener_client.append([Event("placed", subject="s"), Timer.after("old", HOUR, Expired(1))])
    for events in [Event("placed")], []:
        with pytest.raises(EvenerError, match="EV0201"):
            evener_client.append([*events, Timer.cancel("old"), Timer.after("new", 0, Expired(2))], expect={"s": None})
    assert (pending(evener_client), evener_client.head()) == (["old"], 1)


def test_timers_are_listed_in_pages_and_cancelled(evener_node, evener_client, kind):
    client, due = evener_client, datetime(2100, 1, 1, 2, 0, 0, 1, timezone(2 * HOUR))
    client.admin.context_create("shop")
    client.append([Timer.at(key, due, Expired(1)) for key in ("a/1", "a/2 ü?", "a/3", "b")], context="shop")
    page = run(kind, evener_node.url, lambda it: it.admin.timer_list(context="shop", prefix="a/", limit=2))
    assert [timer["due"] for timer in page["timers"]] == ["2100-01-01T00:00:00.001Z"] * 2
    assert pending(client, context="shop", prefix="a/", after=page["next"]) == ["a/3"]
    assert run(kind, evener_node.url, lambda it: it.admin.timer_cancel("a/2 ü?", context="shop"))["was_pending"]
    client.append([Timer.cancel("a/1"), Timer.cancel("missing")], context="shop")
    assert (pending(client, context="shop"), pending(client)) == (["a/3", "b"], [])


def test_a_repeated_append_revives_no_timer(evener_client):
    timer = Timer.after("k", HOUR, Expired(1))
    for changes, options in ([Event("placed"), timer], {}), (timer, {"request_id": uuid4()}):
        assert not evener_client.append(changes, **options).already_stored
        evener_client.append(Timer.cancel("k"))
        assert evener_client.append(changes, **options).already_stored
        assert not pending(evener_client)


def test_a_typed_timer_can_be_set_again(evener_client):
    timer = Timer.after("k", 0, Expired(1))
    for count in 1, 2:
        evener_client.append(timer)
        assert len(settled(evener_client)) == count


def test_a_retry_after_a_lost_answer_revives_no_timer(evener_node, evener_client, kind):
    class LosesAnswer(EventsServicer):
        def AppendWithTimers(self, request, context):
            with grpc.insecure_channel(evener_node.url.removeprefix("http://")) as channel:
                EventsStub(channel).AppendWithTimers(request)
            evener_client.append(Timer.cancel("k"))
            context.abort(grpc.StatusCode.UNAVAILABLE, "broken")

    with serving(LosesAnswer()) as url:
        appended = run(kind, f"{url},{evener_node.url}", lambda it: it.append(Timer.after("k", HOUR, Expired(1))))
    assert appended.already_stored and not pending(evener_client)


def test_a_retried_cancellation_spares_a_timer_that_was_set_again(evener_client, monkeypatch):
    attempt = http._attempt

    def lose_answer(server, *request):
        monkeypatch.undo()
        attempt(server, *request)
        evener_client.append(Timer.after("k", HOUR, Expired(1)))
        raise server.unanswered("broken", was_sent=True)

    monkeypatch.setattr(http, "_attempt", lose_answer)
    evener_client.admin.timer_cancel("k")
    assert pending(evener_client) == ["k"]


@pytest.mark.parametrize("query", [{"stream": "s"}, {"tags": ["order=1"]}, {"stream": "s", "aggregate": Orders}])
def test_only_the_timers_of_the_last_attempt_at_a_decision_are_set(evener_node, evener_client, kind, query, caplog):
    attempts = []

    def decide(_):
        attempts.append(key := str(len(attempts)))
        timer = Timer.after(key, HOUR, Expired(1))
        if key in ("0", "2"):
            evener_client.append(Event("placed", subject="s", tags=["order=1"]))
        return timer if key < "2" else [Event("placed", tags=["order=1"]), timer, Timer.cancel("1")]

    for keys, head in (["1"], 1), (["3"], 3):
        assert run(kind, evener_node.url, lambda client: client.decide(decide, **query)).next == head
        assert pending(evener_client) == keys
    assert evener_client.admin.timer_list()["timers"][0]["event"].get("subject") == query.get("stream")
    assert not caplog.messages


def test_a_handler_changes_timers_only_if_it_returns(evener_node, evener_client, kind):
    def handle(delivery):
        if delivery.event.type == "paid":
            return delivery.emit(Timer.cancel("old"))
        delivery.emit(Timer.after(f"k{delivery.attempt}", 0, Expired(len(attempts))), Event("awaited"))
        attempts.append(delivery.attempt)
        if len(attempts) == 1:
            raise RuntimeError("not yet")

    attempts = []
    evener_client.append([Event("placed"), Event("paid"), Timer.after("old", HOUR, Expired(9))])
    with Working(kind, evener_node.url, handle, types=["placed", "paid"]):
        events = settled(evener_client)
    assert [(it.type, it.data) for it in events[2:]] == [("awaited", None), ("expired", {"order": 1})]


def test_a_handler_with_a_database_cannot_emit_timers(evener_node, evener_client, kind, tmp_path):
    def handle(delivery):
        emit = delivery.emit if delivery.event.subject == "emits" else delivery.timers.append
        emit(Timer.after("k", HOUR, Expired(1)))

    evener_client.append([Event("t", subject=subject) for subject in ("emits", "appends")])
    with Working(kind, evener_node.url, handle, database=Sqlite(tmp_path / "db")):
        until(lambda: len(causes(evener_client)) == 2)
    assert all("cannot emit events or timers" in cause for cause in causes(evener_client).values())
    assert not pending(evener_client)


def test_each_occurrence_has_its_own_id_and_its_scheduled_time(evener_node, evener_client, kind):
    start = datetime(2020, 1, 1, microsecond=123_000, tzinfo=UTC)
    run(kind, evener_node.url, lambda client: client.append(Timer.every("k", 1, Event("tick"), start=start)))
    until(lambda: evener_client.head() >= 3)
    evener_client.append(Timer.cancel("k"))
    ticks = settled(evener_client)
    assert len({it.id for it in ticks}) == len({it.time for it in ticks}) == len(ticks)
    assert all(it.id.startswith("k@") for it in ticks)
    assert all(it.time.endswith(".123Z") and not it.time.startswith("2020") for it in ticks)


def test_decisions_and_handlers_set_recurring_timers(evener_node, evener_client, kind):
    start = datetime(2100, 1, 1, tzinfo=UTC)
    weekly = Timer.cron("a", "0 9 * * MON", Expired(1), time_zone="Europe/Berlin", start=start)
    run(kind, evener_node.url, lambda client: client.decide(lambda _: [Event("placed"), weekly], stream="s"))
    hourly = Timer.every("b", HOUR, Expired(2), start=0)
    with Working(kind, evener_node.url, lambda delivery: delivery.emit(hourly), types=["placed"]):
        until(lambda: list(evener_client.read(types=[Expired])))
    a, b = evener_client.admin.timer_list()["timers"]
    assert (a["cron"], a["time_zone"], a["due"][:16]) == ("0 9 * * MON", "Europe/Berlin", "2100-01-04T08:00")
    assert (a["event"]["subject"], b["every_ms"]) == ("s", 3_600_000)


def test_a_delay_counts_from_the_handled_event(evener_node, evener_client, kind):
    evener_client.append(Event("placed"))
    with Working(kind, evener_node.url, lambda delivery: delivery.emit(Timer.after_event("k", HOUR, Expired(1)))):
        [timer] = until(lambda: evener_client.admin.timer_list()["timers"])
    due = datetime.fromisoformat(timer["due"].replace("Z", "+00:00"))
    assert round((due - HOUR).timestamp() * 1000) == next(evener_client.read()).recorded_ms


def test_a_recurring_timer_whose_condition_fails_is_listed_as_dropped(evener_node, evener_client, kind):
    evener_client.append(Timer.every("k", 1, Event("tick", subject="s"), start=0, expect={"s": None}))
    assert len(settled(evener_client)) == 1
    [dropped] = until(lambda: run(kind, evener_node.url, lambda client: client.admin.timer_dropped(key="k"))["timers"])
    assert (dropped["key"], dropped["reason"]) == ("k", "revision")


def test_bad_input_is_refused(evener_client):
    client, event = evener_client, Event("t")
    for error, message, call in [
        *((ValueError, "`delay`", lambda it=it: Timer.after("k", it, event)) for it in (-1, -HOUR, "5m", float("nan"))),
        (ValueError, "no time zone", lambda: Timer.at("k", datetime(2100, 1, 1), event)),
        (TypeError, "must be a datetime", lambda: Timer.at("k", 5, event)),
        (TypeError, "expected an `Event`", lambda: Timer.after("k", 1, None)),
        (TypeError, "must be a string", lambda: Timer.cancel(7)),
        (TypeError, "only for a handler", lambda: client.append(Timer.after_event("k", 1, event))),
        (TypeError, "expected an `Event`", lambda: Timer.every("k", 1, None)),
        (ValueError, "`interval`", lambda: Timer.every("k", "10m", event)),
        (ValueError, "no time zone", lambda: Timer.every("k", 1, event, start=datetime(2100, 1, 1))),
        (TypeError, "`start`", lambda: Timer.every("k", 1, event, start="noon")),
        (TypeError, "`expression`", lambda: Timer.cron("k", None, event)),
        (EvenerError, "interval", lambda: client.append(Timer.every("k", 0, event))),
        (EvenerError, "cron", lambda: client.append(Timer.cron("k", "", event))),
        (EvenerError, "Mars", lambda: client.append(Timer.cron("k", "0 9 * * *", event, time_zone="Mars"))),
        (TypeError, "only for timers", lambda: client.append([event, Timer.cancel("k")], request_id=uuid4())),
        (EvenerError, "must be a UUID", lambda: client.append(Timer.cancel("k"), request_id="7")),
        (EvenerError, "key is empty", lambda: client.append([event, Timer.after("", 1, Expired(1))])),
        (EvenerError, "EV0103", lambda: client.admin.timer_cancel("")),
        (EvenerError, "timers alone", lambda: client.append(Timer.cancel("k"), tracking=("source", 1))),
    ]:
        with pytest.raises(error, match=message):
            call()
    assert (client.head(), pending(client)) == (0, [])
