"""Workers that get several events of a segment ahead."""

import asyncio
import contextvars
import threading
import time

import pytest
from http2 import Server
from support import TIMEOUT, Working, until, with_deadline
from test_protocol import Unlisted

from evener import Component, Event, Unavailable
from evener.transport.session import framed
from evener.v1 import evener_pb2 as pb
from evener.worker import rows

HANDLED, UNABLE = pb.Answer.VERDICT_HANDLED, pb.Answer.VERDICT_UNABLE


class Node(Server):
    """A node that sends the deliveries of a test in one frame."""

    def __init__(self, has_rows):
        super().__init__()
        self.has_rows, self.messages, self.script = has_rows, [], [self.take] * 1000

    def take(self, request):
        self.messages.append(message := pb.WorkRequest.FromString(request.body))
        if message.HasField("offer"):
            accepted = pb.Accepted(deadlines=True, rows=self.has_rows and message.offer.row_credits > 0)
            request.send(framed(pb.WorkResponse(accepted=accepted)))

    def send(self, *responses):
        request = until(lambda: self.messages and self.requests)[0]
        with request.peer.lock:
            request.send(b"".join(map(framed, responses)))
            request.peer.flush()

    def answers(self):
        return [(it.answer.delivery, it.answer.verdict) for it in self.messages if it.HasField("answer")]


def delivery(number, segment=0, deadline_ms=60_000, position=None, **fields):
    event = pb.StoredEvent(position=position or number, event=pb.Event(id="1", source="/s", type="t"))
    fields |= {"segment": segment, "sequence": [number], "deadline_ms": deadline_ms}
    return pb.WorkResponse(delivery=pb.Delivery(delivery=number, event=event, **fields))


class Mocked(Unlisted):
    def __init__(self, kind, handler, has_rows=True, **options):
        self.node = Node(has_rows)
        super().__init__(kind, self.node.url, handler, **options)

    def __enter__(self):
        return super().__enter__().node

    def __exit__(self, *_):
        self._stop.set()
        self.node.close()
        super().__exit__()


class Blocking:
    """A handler that waits at some positions until it is released."""

    def __init__(self, *positions):
        self.positions, self.calls, self.release = positions, [], threading.Event()

    def __call__(self, delivery):
        self.calls.append((delivery.event.position, delivery.remaining))
        if delivery.event.position in self.positions:
            self.release.wait(TIMEOUT)


@pytest.mark.parametrize(
    ("handler", "options", "offer"),
    [
        (id, {}, (1024, 16)),
        (id, {"credits": 15}, (0, 15)),
        (id, {"concurrency": 2}, (0, 16)),
        (id, {"batch": 2}, (0, 16)),
        ([Component("x", id), Component("y", id)], {}, (0, 16)),
    ],
)
def test_only_a_plain_worker_offers_rows(handler, options, offer):
    with Mocked("sync", handler, **options) as node:
        sent = until(lambda: node.messages)[0].offer
    assert (sent.row_credits, sent.credits) == offer and not sent.in_order and not sent.checks_after


def test_the_deliveries_of_a_node_without_rows_do_not_wait_for_each_other():
    handler = Blocking(1)
    with Mocked("sync", handler, has_rows=False) as node:
        node.send(delivery(1), delivery(2))
        assert until(node.answers) == [(2, HANDLED)]
        handler.release.set()


def test_a_blocking_handler_holds_back_no_answer_and_takes_no_time_from_the_next(kind):
    handler = Blocking(2)
    with Mocked(kind, handler) as node:
        node.send(delivery(1), delivery(2), delivery(3, deadline_ms=1000))
        until(lambda: node.answers() == [(1, HANDLED)])
        time.sleep(1.1)
        handler.release.set()
        until(lambda: node.answers() == [(1, HANDLED), (2, HANDLED), (3, HANDLED)])
    assert handler.calls[-1][1] > 0


def test_an_extension_follows_the_earlier_answers_of_its_row(kind):
    with Mocked(kind, lambda it: it.event.position == 2 and it.extend(100)) as node:
        node.send(delivery(1), delivery(2))
        until(lambda: len(node.answers()) == 2)
    assert [it.WhichOneof("request") for it in node.messages[1:4]] == ["answer", "extend", "answer"]


def test_credits_limit_the_handlers_and_waiting_rows_keep_their_time():
    handler = Blocking(*range(20))
    with Mocked("sync", handler) as node:
        node.send(*(delivery(number, segment=number) for number in range(20)))
        until(lambda: len(handler.calls) == 16 and len(node.messages) > 8)
        extended = {it.extend.delivery for it in node.messages[1:] if it.extend.deadline_ms >= 60_000}
        assert (len(handler.calls), extended) == (16, {16, 17, 18, 19})
        handler.release.set()
        until(lambda: sorted(node.answers()) == [(number, HANDLED) for number in range(20)])


def test_no_row_waits_for_handlers_that_are_all_overdue():
    handler = Blocking(*range(16))
    with Mocked("sync", handler) as node:
        node.send(*(delivery(number, segment=number, deadline_ms=500) for number in range(17)))
        assert until(node.answers) == [(16, UNABLE)]
        handler.release.set()


def test_a_retry_does_not_wait_for_its_segment():
    handler = Blocking(1)
    with Mocked("sync", handler) as node:
        node.send(delivery(1), delivery(2), delivery(3, set_aside=True))
        assert until(node.answers) == [(3, HANDLED)]
        handler.release.set()


def test_a_stopping_worker_returns_the_events_that_wait():
    handler = Blocking(*range(16))
    working = Mocked("sync", handler)
    with working as node:
        node.send(*(delivery(number, segment=number) for number in range(17)), delivery(17))
        until(lambda: len(handler.calls) == 16)
        working._stop.set()
        assert until(node.answers) == [(16, UNABLE)]
        handler.release.set()
        until(lambda: len(node.answers()) == 18)
    assert (17, UNABLE) in node.answers() and len(handler.calls) == 16


@pytest.mark.parametrize("again", [{"position": 2}, {"epoch": 1}], ids=["retry", "claim"])
def test_the_rest_of_a_row_is_not_handled_after_an_outage_even_if_it_arrives_later(kind, again, monkeypatch):
    monkeypatch.setattr(rows, "ARRIVAL_WAIT", TIMEOUT)
    calls = []

    def handle(delivery):
        calls.append(delivery.event.position)
        if len(calls) == 2:
            raise Unavailable

    with Mocked(kind, handle) as node:
        node.send(delivery(1), delivery(2), delivery(3))
        until(lambda: len(node.answers()) == 3)
        node.send(delivery(4), delivery(5), delivery(6, **again))
        until(lambda: len(node.answers()) == 6)
    assert node.answers() == [(1, HANDLED), (2, UNABLE), (3, UNABLE), (4, UNABLE), (5, UNABLE), (6, HANDLED)]
    assert len(calls) == 3


def test_the_row_of_a_lost_connection_ends():
    handler = Blocking(1)
    with Mocked("sync", handler) as node:
        node.send(delivery(1), delivery(2))
        until(lambda: handler.calls)
        node.peers[0].close()
        until(lambda: len(node.peers) == 2)
        handler.release.set()
    assert len(handler.calls) == 1


def test_each_event_has_its_own_task_and_context():
    variable, seen = contextvars.ContextVar("position", default=None), []

    def handle(delivery):
        seen.append((asyncio.current_task(), variable.get()))
        variable.set(delivery.event.position)

    with Mocked("asyncio", handle) as node:
        node.send(*map(delivery, range(3)))
        until(lambda: len(node.answers()) == 3)
    assert len({task for task, _ in seen}) == 3 and {value for _, value in seen} == {None}


def backlog(client, count):
    client.append([Event("t", subject=f"s{n}") for n in range(count)])


def test_no_event_overtakes_one_whose_segment_stalls(kind, evener_node, evener_client):
    calls = []

    def handle(delivery):
        calls.append((delivery.event.position, delivery.attempt))
        if len(calls) == 150:
            raise Unavailable(after=0.01)

    backlog(evener_client, 300)
    with Working(kind, evener_node.url, handle):
        evener_client.caught_up("p")
    assert calls == [(position, 1) for position in (*range(150), *range(149, 300))]


def test_a_segment_that_waits_for_credits_misses_no_deadline(evener_node, evener_client):
    calls = []

    def handle(delivery):
        calls.append(delivery.attempt)
        delivery.extend(TIMEOUT)
        time.sleep(3 if len(calls) <= 16 else 0)

    backlog(evener_client, 300)
    with Working("sync", evener_node.url, handle, create=with_deadline("2s") | {"segments": 64}):
        evener_client.caught_up("p")
    assert calls == [1] * 300


def test_a_missed_deadline_within_a_row_brings_a_higher_epoch(evener_node, evener_client):
    epochs = []

    def handle(delivery):
        if delivery.event.position == 150:
            epochs.append(delivery.epoch)
            while len(epochs) == 1 and not delivery.cancelled:
                time.sleep(0.001)

    backlog(evener_client, 300)
    with Working("sync", evener_node.url, handle, create=with_deadline("500ms")):
        until(lambda: len(epochs) == 2)
    assert epochs[1] > epochs[0]


def test_a_stuck_handler_within_a_row_stops_only_its_sequence(evener_node, evener_client):
    handler = Blocking(150)
    backlog(evener_client, 300)
    with Working("sync", evener_node.url, handler, create=with_deadline("500ms")):
        until(lambda: {position for position, _ in handler.calls} == set(range(300)))
        assert [position for position, _ in handler.calls].count(150) == 1
        handler.release.set()
        evener_client.caught_up("p")
