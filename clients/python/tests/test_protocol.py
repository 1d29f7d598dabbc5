"""The rules for orders of messages that a real node does not produce on demand."""

import asyncio
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass

import grpc
import pytest
from support import TIMEOUT, Working, until

from evener import AsyncClient, Component, EvenerError, Event, Timer, aggregate, event_type
from evener.v1 import evener_pb2 as pb
from evener.v1.evener_pb2_grpc import (
    EventsServicer,
    ProcessingServicer,
    add_EventsServicer_to_server,
    add_ProcessingServicer_to_server,
)

VERDICTS = pb.Answer


class Scripted(ProcessingServicer, EventsServicer):
    """A node that sends what a test gives it. `None` breaks the call."""

    def __init__(self):
        self.pages, self.refusal = [], None
        self.offers, self.kinds, self.answers, self.responses = [], [], queue.SimpleQueue(), queue.SimpleQueue()

    def Work(self, requests, context):
        def receive():
            try:
                for request in requests:
                    self.kinds.append(request.WhichOneof("request"))
                    if request.HasField("answer"):
                        self.answers.put(request.answer)
                    elif request.HasField("stop"):
                        self.responses.put("end")
            except grpc.RpcError:
                pass

        self.offers.append(next(requests).offer)
        if self.refusal is not None:
            context.set_trailing_metadata([("evener-error-bin", self.refusal.SerializeToString())])
            context.abort(grpc.StatusCode.NOT_FOUND, self.refusal.message)
        threading.Thread(target=receive, daemon=True).start()
        yield pb.WorkResponse(accepted=pb.Accepted(processor=self.offers[-1].processor))
        while isinstance(response := self.responses.get(), pb.WorkResponse):
            yield response
        if response is None:
            context.abort(grpc.StatusCode.UNAVAILABLE, "broken")

    def ReadPage(self, request, context):
        if not self.pages:
            context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
        return self.pages[0]

    def deliver(self, number, sequence, segment=0, **fields):
        event = pb.StoredEvent(position=number, event=pb.Event(id="1", source="/s", type="t"))
        timed = {"deadline_ms": 60_000, "sequence": [sequence]}
        delivery = pb.Delivery(delivery=number, segment=segment, event=event, **timed | fields)
        self.responses.put(pb.WorkResponse(delivery=delivery))

    def cancel(self, number):
        self.responses.put(pb.WorkResponse(cancel=pb.Cancel(delivery=number, reason="moved")))

    def answer(self):
        answer = self.answers.get(timeout=TIMEOUT)
        return answer.delivery, answer.verdict


class Unlisted(Working):
    def listed(self):
        return True


@pytest.fixture
def node():
    scripted, server = Scripted(), grpc.server(ThreadPoolExecutor(4))
    add_ProcessingServicer_to_server(scripted, server)
    add_EventsServicer_to_server(scripted, server)
    scripted.url = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    yield scripted
    scripted.responses.put(None)
    server.stop(0)


class Stuck:
    """A handler that is stuck in the event at position 1 until it is released."""

    def __init__(self):
        self.calls, self.release = [], threading.Event()

    def __call__(self, delivery):
        self.calls.append(delivery)
        if delivery.event.position == 1:
            self.release.wait(TIMEOUT)


def test_a_sequence_waits_for_its_handler_from_a_lost_connection(node):
    stuck = Stuck()
    with Unlisted("sync", node.url, stuck):
        node.deliver(1, sequence=7)
        until(lambda: stuck.calls)
        node.responses.put(None)
        node.deliver(2, sequence=7, segment=1)
        node.deliver(3, sequence=8)
        assert [node.answer(), node.answer()] == [(3, VERDICTS.VERDICT_HANDLED), (2, VERDICTS.VERDICT_UNABLE)]
        node.deliver(4, sequence=7)
        stuck.release.set()
        assert node.answer() == (4, VERDICTS.VERDICT_HANDLED)
    assert [(it.event.position, it.cancelled) for it in stuck.calls] == [(1, True), (3, False), (4, False)]
    first, second = node.offers
    assert first.declaration and not second.declaration and first.instance == second.instance != 0


def test_a_cancelled_delivery_is_answered_only_when_its_handler_has_ended(node):
    stuck = Stuck()
    with Unlisted("sync", node.url, stuck):
        node.deliver(1, sequence=7)
        node.deliver(2, sequence=7)
        node.cancel(2)
        assert node.answer() == (2, VERDICTS.VERDICT_UNABLE)
        until(lambda: stuck.calls)
        node.cancel(1)
        assert stuck.calls[0].wait_cancelled(TIMEOUT) and node.answers.empty()
        stuck.release.set()
        assert node.answer() == (1, VERDICTS.VERDICT_RETRY)
    assert len(stuck.calls) == 1


def test_an_oversized_answer_is_not_sent(node, kind):
    with Unlisted(kind, node.url, lambda delivery: delivery.emit(Event("big", "x" * 5_000_000))):
        node.deliver(1, sequence=7)
        assert "emitted 5000" in node.answers.get(timeout=TIMEOUT).cause
    assert node.kinds == ["answer", "stop"]


def test_timers_count_towards_the_size_of_an_answer(node):
    with Unlisted("sync", node.url, lambda delivery: delivery.emit(Timer.after("k", 1, Event("big", "x" * 5_000_000)))):
        node.deliver(1, sequence=7)
        assert node.answer() == (1, VERDICTS.VERDICT_RETRY)


@aggregate()
class Stateless:
    def evolve(self, _):
        pass


def test_a_state_that_no_node_serves_is_reported_before_the_deadline(node, kind):
    calls = []
    with Unlisted(kind, node.url, calls.append, aggregate=Stateless):
        node.deliver(1, sequence=7, own_stream="p/a", own_context="default", deadline_ms=6000)
        answer = node.answers.get(timeout=6)
    assert node.offers[0].own_streams and node.offers[0].own_ranges
    assert (answer.verdict, answer.retry_after_ms, calls) == (VERDICTS.VERDICT_UNABLE, 1000, [])
    assert "failed to load the state in the stream p/a" in answer.cause


def test_a_manager_is_not_called_if_its_load_ends_after_the_deadline(node, kind):
    @aggregate()
    class Slow(Stateless):
        def __init__(self):
            time.sleep(0.3)

    calls, node.pages = [], [pb.ReadResponse(marker=0)]
    with Unlisted(kind, node.url, calls.append, aggregate=Slow):
        node.deliver(1, sequence=7, own_stream="p/a", own_context="default", deadline_ms=250)
        assert node.answer()[1] != VERDICTS.VERDICT_HANDLED
    assert not calls


@event_type("new", upcast={"old": None})
@dataclass
class Renamed:
    pass


@pytest.mark.parametrize(
    ("handler", "options", "types"),
    [
        (id, {}, []),
        (id, {"types": [Renamed], "create": False}, ["new", "old"]),
        (id, {"create": {"types": ["a"]}}, ["a"]),
        (id, {"create": {"criteria": [{"types": ["a"]}, {"types": ["b"], "tags": ["x"]}]}}, ["a", "b"]),
        (id, {"create": {"criteria": [{"types": ["a"]}, {"tags": ["x"]}]}}, []),
        (id, {"types": ["a"], "create": {"types": ["a", "ignored"]}}, ["a", "ignored"]),
        (id, {"types": ["a"], "create": {"criteria": [{"tags": ["x"]}]}}, ["a"]),
        ([Component("x", id, types=["a"]), Component("y", id, types=["b"])], {}, ["a", "b"]),
        ([Component("x", id, types=["a"]), Component("y", id)], {}, []),
    ],
)
def test_every_offer_has_the_types_that_the_program_knows(node, handler, options, types):
    with Unlisted("sync", node.url, handler, **options):
        node.responses.put("end")
        until(lambda: len(node.offers) == 2)
    assert [offer.types for offer in node.offers] == [types] * 2


def test_an_event_of_an_unknown_component_waits_without_an_attempt(node):
    with Unlisted("sync", node.url, [Component("x", id)]):
        node.deliver(1, sequence=7, component="y")
        assert node.answer() == (1, VERDICTS.VERDICT_UNABLE)


def test_heartbeats_are_answered_while_a_handler_blocks_the_event_loop(node):
    stuck = Stuck()
    with Unlisted("asyncio", node.url, stuck):
        node.deliver(1, sequence=7)
        until(lambda: stuck.calls)
        node.responses.put(pb.WorkResponse())
        until(lambda: node.kinds == [None])
        stuck.release.set()
        assert node.answer() == (1, VERDICTS.VERDICT_HANDLED)


@pytest.mark.parametrize(("options", "name"), [({}, "p"), ({"batch": 2, "create": {"version": 2}}, "p@2")])
def test_a_wrapper_learns_the_processor(kind, node, options, name):
    names = []
    with Unlisted(kind, node.url, lambda _: None, wrap=lambda it: nullcontext(names.append(it.processor)), **options):
        node.deliver(1, sequence=7)
        node.answer()
    assert names == [name]


@pytest.mark.parametrize(("credits", "failure"), [(1, EvenerError), (0, ValueError)])
def test_a_task_logs_why_its_worker_has_ended(node, caplog, credits, failure):
    async def run():
        async with AsyncClient(node.url) as client:
            task = asyncio.create_task(client.work("p", print, create=False, credits=credits))
            await asyncio.wait([task], timeout=TIMEOUT)
            return task.exception()

    node.refusal = pb.Error(code="EV0300", message="there is no processor p")
    error = asyncio.run(run())
    assert isinstance(error, failure)
    assert [(it.levelname, it.message) for it in caplog.records] == [("ERROR", f"the worker of p has ended: {error}")]


def test_a_cancelled_task_logs_nothing(node, caplog):
    with Unlisted("asyncio", node.url, print):
        until(lambda: node.offers)
    assert caplog.messages == []
