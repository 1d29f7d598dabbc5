"""The calls of a load, and the confirmation of one that may be stale."""

import asyncio
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import grpc
import pytest

from evener import AsyncClient, Client, EvenerError, Event, Timer, aggregate
from evener.v1 import evener_pb2 as pb
from evener.v1.evener_pb2_grpc import EventsServicer, add_EventsServicer_to_server
from evener.values import from_json

FILE = Path(__file__).parents[3] / "tests/data/conformance/decisions.txt"
SCRIPTS = {title: steps for title, *steps in map(str.splitlines, FILE.read_text().split("\n\n")[1:])}
STATUSES = {"broken": grpc.StatusCode.UNAVAILABLE}
#: It has a default id, but an earlier decision may have stored it.
EARLIER = Event("e")


@aggregate()
@dataclass
class Types:
    seen: str = ""

    def evolve(self, event):
        if event.type == "!":
            raise ValueError("evolve")
        self.seen += event.type


@aggregate(snapshot="types.v1", snapshot_every=1)
class Saved(Types):
    pass


class Scripted(EventsServicer):
    def __init__(self):
        self.script, self.steps = [], []

    def step(self, context, *words):
        answer = "".join(self.script[len(self.steps) :][:1]).partition(" -> ")[2] or "EV0900"
        self.steps.append(f"{' '.join(filter(None, words))} -> {answer}")
        if answer.startswith("EV"):
            context.set_trailing_metadata([("evener-error-bin", pb.Error(code=answer).SerializeToString())])
        if answer.startswith("EV") or answer in STATUSES:
            context.abort(STATUSES.get(answer, grpc.StatusCode.ABORTED), answer)
        return answer

    def ReadPage(self, request, context, name="ReadPage"):
        start, basis = getattr(request, "from"), request.basis and f"basis={request.basis}"
        answer = self.step(context, name, f"from={start}", request.for_decision and "for_decision", basis)
        fields = dict(word.split("=") for word in answer.split())
        numbered = enumerate(fields.get("events", ""), start)
        events = [pb.StoredEvent(position=n, revision=n, event=pb.Event(type=kind)) for n, kind in numbered]
        marker = int(fields["marker"]) if "marker" in fields else None
        return pb.ReadResponse(events=events, next=start + len(events), marker=marker, basis=fields.get("basis"))

    def Read(self, request, context):
        yield self.ReadPage(request, context, "Read")

    def Append(self, request, context, name="Append"):
        basis = request.basis and f"basis={request.basis}"
        self.step(context, name, f"revision={request.expectations[0].revision}", basis)
        return pb.AppendResponse()

    def AppendWithTimers(self, request, context):
        return self.Append(request.append, context, "AppendWithTimers")

    def SaveSnapshot(self, request, context):
        self.step(context, "SaveSnapshot", from_json(request.json)["seen"])
        return pb.SaveSnapshotResponse()

    def decide(self, state):
        if (answer := self.step(None, "decide", state.seen)) == "refusal":
            raise ValueError(answer)
        beside = {"timer": [Timer.cancel("k")], "identified": [EARLIER], "unencodable": [Event("e", object())]}
        return None if answer == "nothing" else [Event("e"), *beside.get(answer, ())]


@pytest.fixture
def node():
    scripted, server = Scripted(), grpc.server(ThreadPoolExecutor(1))
    add_EventsServicer_to_server(scripted, server)
    scripted.url = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    yield scripted
    server.stop(0)


def decide(kind, url, function, **options):
    async def run():
        async with AsyncClient(url) as client:
            return await client.decide(function, **options)

    if kind == "asyncio":
        return asyncio.run(run())
    with Client(url) as client:
        return client.decide(function, **options)


@pytest.mark.parametrize("title", SCRIPTS)
def test_a_decision_follows_its_script(kind, node, title):
    node.script, end = SCRIPTS[title], "returns"
    options = {"aggregate": Saved if "snapshots" in title else Types, "attempts": 1 if "one attempt" in title else 3}
    try:
        decide(kind, node.url, node.decide, stream="s", pure=True, **options)
    except EvenerError as error:
        end = f"throws {error.code}"
    except ValueError as error:
        end = f"throws {error}"
    except TypeError:
        end = "throws TypeError"
    assert [*node.steps, end] == node.script


def test_by_default_the_function_sees_only_a_confirmed_state(kind, node):
    node.script = [
        "ReadPage from=0 -> events=a marker=1",
        "decide a -> event",
        "Append revision=0 -> EV0201",
        "ReadPage from=1 -> marker=1",
        "decide a -> refusal",
    ]
    with pytest.raises(ValueError, match="refusal"):
        decide(kind, node.url, node.decide, stream="s", aggregate=Types)
    assert node.steps == node.script


STALE = "ReadPage from=0 for_decision -> events=a marker=1 basis=B"


@pytest.mark.parametrize("error", [SystemExit, type("Abort", (BaseException,), {})])
def test_an_exit_of_a_pure_function_is_confirmed(kind, node, error):
    def leave(state):
        if state.seen == "a":
            raise error

    node.script = [STALE, "ReadPage from=1 basis=B -> events=b marker=2", STALE, "ReadPage from=1 basis=B -> marker=1"]
    assert decide(kind, node.url, leave, stream="s", aggregate=Types, pure=True).next == 2
    with pytest.raises(error):
        decide(kind, node.url, leave, stream="s", aggregate=Types, pure=True)
    assert node.steps == node.script


@pytest.mark.parametrize("error", [KeyboardInterrupt, asyncio.CancelledError, SystemExit])
def test_an_interruption_of_a_pure_function_is_raised_at_once(kind, node, error):
    def interrupted(_):
        if error is SystemExit:
            signal.raise_signal(signal.SIGUSR1)
        raise error

    node.script, before = [STALE], signal.signal(signal.SIGUSR1, lambda *_: sys.exit(3))
    try:
        with pytest.raises(error):
            decide(kind, node.url, interrupted, stream="s", pure=True)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert node.steps == node.script


def test_a_load_and_a_decision_start_no_thread(evener_client, monkeypatch):
    evener_client.append([Event("a", subject="s") for _ in range(20)])
    started, start = [], threading.Thread.start
    monkeypatch.setattr(threading.Thread, "start", lambda thread: started.append(thread) or start(thread))
    evener_client.decide(lambda _: Event("b"), stream="s")
    assert evener_client.load(Types, stream="s").state.seen == "a" * 20 + "b"
    assert started == []


def test_a_load_has_all_its_pages(kind, evener_node, evener_client):
    for _ in range(3):
        evener_client.append([Event("a", "x" * 1000, "s") for _ in range(1000)])
    seen = []
    decide(kind, evener_node.url, seen.extend, stream="s")
    assert [event.revision for event in seen] == list(range(3000))
