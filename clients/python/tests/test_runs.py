"""Workers that get several events of a segment ahead, and the number of their calls."""

import asyncio
import contextvars
import threading
import time

import pytest
from http2 import Server
from support import TIMEOUT, Working, until, with_deadline
from test_protocol import Unlisted

from evener import Client, Component, Event, Retry, SetAside, Skip, Timer, Unavailable
from evener.transport.session import framed
from evener.v1 import evener_pb2 as pb
from evener.worker import runs

HANDLED = pb.Answer.VERDICT_HANDLED


class Node(Server):
    """A node that sends the messages of a test in one frame."""

    def __init__(self):
        super().__init__()
        self.messages, self.script = [], [self.take] * 1000

    def take(self, request):
        self.messages.append(message := pb.WorkRequest.FromString(request.body))
        if message.HasField("offer"):
            request.send(framed(pb.WorkResponse(accepted=pb.Accepted(deadlines=True))))

    def send(self, *responses):
        request = until(lambda: self.messages and self.requests)[0]
        with request.peer.lock:
            request.send(b"".join(map(framed, responses)))
            request.peer.flush()

    def kinds(self):
        return [it.WhichOneof("request") for it in self.messages[1:]]

    def ends(self):
        """Returns the answered and the returned deliveries of each `Answers`."""
        ends = [it.answers for it in self.messages if it.HasField("answers")]
        return [([answer.delivery for answer in it.answers], list(it.returned)) for it in ends]


def delivery(number, sequence=None, deadline_ms=60_000):
    event = pb.StoredEvent(position=number, event=pb.Event(id="1", source="/s", type="t"))
    return pb.Delivery(delivery=number, event=event, sequence=[sequence or number], deadline_ms=deadline_ms)


def run(*deliveries, within_ms=1000 * TIMEOUT):
    deliveries = [delivery(it) if isinstance(it, int) else it for it in deliveries]
    return pb.WorkResponse(run=pb.Run(deliveries=deliveries, begin_within_ms=within_ms))


def cancel(number):
    return pb.WorkResponse(cancel=pb.Cancel(delivery=number, reason="moved"))


class Mocked(Unlisted):
    def __init__(self, kind, handler, **options):
        self.node = Node()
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
        (id, {}, (0, 0, 16, True)),
        (id, {"slots": 100}, (100, 0, 100, True)),
        (id, {"slots": 4}, (4, 0, 16, True)),
        (id, {"concurrency": 1}, (0, 1, 16, True)),
        (id, {"concurrency": 100}, (0, 100, 1024, True)),
        (id, {"concurrency": 2}, (0, 2, 32, True)),
        (id, {"credits": 16}, (0, 1, 16, True)),
        (id, {"credits": 15}, (0, 1, 15, False)),
        (id, {"slots": 1024, "credits": 32, "concurrency": 4}, (1024, 4, 32, True)),
        (id, {"create": {"segments": 4}}, (0, 1, 16, True)),
        (id, {"create": {"segments": 4}, "concurrency": 8}, (0, 8, 128, True)),
        (id, {"create": {"segments": None}}, (0, 0, 16, True)),
        (id, {"batch": 2}, (0, 0, 16, False)),
        ([Component("x", id), Component("y", id)], {}, (0, 0, 16, False)),
    ],
)
def test_the_offer_follows_from_what_the_program_states(kind, handler, options, offer):
    with Mocked(kind, handler, **{"create": True} | options) as node:
        sent = until(lambda: node.messages)[0].offer
    assert (sent.slots, sent.concurrency, sent.credits, sent.runs) == offer
    assert sent.HasField("slots") and not sent.in_order and not sent.row_credits


@pytest.mark.parametrize("slots", [0, -1, 1025, 1.5, True, "8"])
def test_slots_outside_their_range_are_refused(slots):
    node = Node()
    with Client(node.url) as client, pytest.raises(ValueError, match=r"`slots` is .*from 1 to 1,024"):
        client.work("p", id, slots=slots)


@pytest.mark.parametrize("rate", [0, -1, 2**32, 0.5, True, "8"])
def test_a_rate_limit_that_is_no_positive_integer_is_refused(rate):
    node = Node()
    with Client(node.url) as client, pytest.raises(ValueError, match=r"`rate_limit` is .*calls a second"):
        client.work("p", id, rate_limit=rate)
    node.close()


def test_single_deliveries_do_not_wait_for_each_other():
    handler = Blocking(1)
    with Mocked("sync", handler) as node:
        node.send(*(pb.WorkResponse(delivery=delivery(number)) for number in (1, 2)))
        assert until(lambda: node.messages[1:])[0].answer == pb.Answer(delivery=2, verdict=HANDLED)
        handler.release.set()


def test_all_runs_of_a_segment_begin_at_once():
    handler = Blocking(*range(100))
    with Mocked("sync", handler, slots=100) as node:
        node.send(*map(run, range(100)))
        until(lambda: len(handler.calls) == 100)
        handler.release.set()
        until(lambda: sorted(node.ends()) == [([number], []) for number in range(100)])


def test_a_run_is_answered_in_one_message_and_each_event_has_its_own_time(kind):
    handler = Blocking(1)
    with Mocked(kind, handler) as node:
        node.send(run(1, delivery(2, sequence=1), delivery(3, deadline_ms=1000)))
        until(lambda: handler.calls)
        time.sleep(1.1)
        handler.release.set()
        assert until(node.ends) == [([1, 2, 3], [])]
    assert {answer.verdict for answer in node.messages[1].answers.answers} == {HANDLED}
    assert node.messages[1].answers.took_us >= 1_100_000 and handler.calls[-1][1] > 0


def test_a_run_ends_in_time_while_a_handler_blocks(kind):
    handler = Blocking(2)
    with Mocked(kind, handler) as node:
        node.send(run(1, 2, 3, 4, within_ms=1000))
        assert until(node.ends) == [([1], [3, 4])]
        handler.release.set()
        until(lambda: node.ends()[1:] == [([2], [])])
    assert len(handler.calls) == 2


def test_the_first_delivery_begins_in_any_case(kind):
    with Mocked(kind, lambda _: None) as node:
        node.send(run(1, 2, within_ms=0))
        until(lambda: node.ends() in ([([1], [2])], [([], [2]), ([1], [])]))


def test_the_wait_for_the_event_loop_is_no_part_of_the_time_of_a_run():
    handler = Blocking(1)
    with Mocked("asyncio", handler) as node:
        node.send(run(1))
        until(lambda: handler.calls)
        node.send(run(2))
        time.sleep(1)
        handler.release.set()
        until(lambda: len(node.ends()) == 2)
    assert node.messages[2].answers.took_us < 1_000_000 <= node.messages[1].answers.took_us


@pytest.mark.parametrize("failure", [Retry, SetAside, Skip, Unavailable, ValueError])
def test_a_failure_ends_its_run(kind, failure):
    def handle(delivery):
        if delivery.event.position == 2:
            raise failure("planned")

    with Mocked(kind, handle) as node:
        node.send(run(1, 2, 3))
        assert until(node.ends) == [([1, 2], [3])]


@pytest.mark.parametrize("emitted", [Event("e"), Timer.after("k", 1, Event("e"))])
def test_a_run_ends_before_a_sequence_that_has_emitted(kind, emitted):
    with Mocked(kind, lambda it: it.event.position == 1 and it.emit(emitted)) as node:
        node.send(run(1, 2, delivery(3, sequence=2), delivery(4, sequence=1), 5))
        assert until(node.ends) == [([1, 2, 3], [4, 5])]


def test_a_large_answer_is_sent_alone(kind):
    with Mocked(kind, lambda it: it.event.position == 2 and it.emit(Event("big", "x" * 20_000))) as node:
        node.send(run(1, 2, 3))
        until(lambda: node.kinds() == ["answers", "answer"])
    assert (node.ends(), node.messages[2].answer.delivery) == ([([1], [3])], 2)


def test_a_run_ends_before_an_extension(kind):
    with Mocked(kind, lambda it: it.event.position == 2 and it.extend(100)) as node:
        node.send(run(1, 2, 3))
        until(lambda: node.kinds() == ["answers", "extend", "answers"])
    assert node.ends() == [([1], [3]), ([2], [])]


@pytest.mark.parametrize("number", [2, 3])
def test_a_cancellation_ends_its_run(kind, number):
    handler = Blocking(2)
    with Mocked(kind, handler) as node:
        node.send(run(1, 2, 3))
        until(lambda: len(handler.calls) == 2)
        node.send(cancel(number))
        assert until(node.ends) == [([1], [3])]
        handler.release.set()
        until(lambda: node.ends()[1:] == [([2], [])])
    assert len(handler.calls) == 2


@pytest.mark.parametrize("is_cancelled", [True, False])
def test_an_overdue_answer_waits_for_the_deadline_of_the_node(monkeypatch, is_cancelled):
    monkeypatch.setattr(runs, "CANCEL_WAIT", 2 * TIMEOUT if is_cancelled else 2)
    with Mocked("sync", lambda it: it.wait_cancelled(TIMEOUT)) as node:
        node.send(run(delivery(1, deadline_ms=200)))
        time.sleep(0.6)
        assert node.ends() == []
        if is_cancelled:
            node.send(cancel(1))
        assert until(node.ends) == [([1], [])]
    assert node.messages[1].answers.answers[0].verdict != HANDLED


def test_the_run_of_a_lost_connection_ends():
    handler = Blocking(1)
    with Mocked("sync", handler) as node:
        node.send(run(1, 2))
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
        node.send(run(1, 2, 3))
        until(node.ends)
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


@pytest.mark.parametrize(
    ("options", "calls"),
    [({"create": True}, 16), ({"create": True, "slots": 40}, 40), ({"create": {"segments": 1}, "concurrency": 8}, 8)],
)
def test_a_worker_makes_as_many_calls_as_it_has_slots(evener_node, evener_client, options, calls):
    handler = Blocking(*range(300))
    with Working("sync", evener_node.url, handler, **options):
        backlog(evener_client, 300)
        until(lambda: len(handler.calls) >= calls)
        time.sleep(0.5)
        begun = len(handler.calls)
        handler.release.set()
        evener_client.caught_up("p")
    assert begun == calls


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


def test_a_missed_deadline_within_a_run_brings_a_higher_epoch(evener_node, evener_client):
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


def test_a_stuck_handler_within_a_run_stops_only_its_sequence(evener_node, evener_client):
    handler = Blocking(150)
    backlog(evener_client, 300)
    with Working("sync", evener_node.url, handler, create=with_deadline("500ms")):
        until(lambda: {position for position, _ in handler.calls} == set(range(300)))
        assert [position for position, _ in handler.calls].count(150) == 1
        handler.release.set()
        evener_client.caught_up("p")
