"""What a web request needs: the wait for its append, and an idempotency key."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import grpc
import pytest
from support import ONE_ATTEMPT, TIMEOUT, until

from evener import Appended, AsyncClient, Client, EvenerError, Event, Timer, handled


def caller(kind, url):
    """Returns a function that calls a method of this kind of client."""

    async def call_async(method, *arguments, **options):
        async with AsyncClient(url) as client:
            return await getattr(client, method)(*arguments, **options)

    def call(method, *arguments, **options):
        if kind == "asyncio":
            return asyncio.run(call_async(method, *arguments, **options))
        with Client(url) as client:
            return getattr(client, method)(*arguments, **options)

    return call


@pytest.fixture
def call(kind, evener_node):
    return caller(kind, evener_node.url)


@contextmanager
def serving(**methods):
    """Yields the address of a server that has only these methods of `Events`."""
    handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("evener.v1.Events", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(0)


def error_of(call, *arguments, **options):
    with pytest.raises(EvenerError) as raised:
        call(*arguments, **options)
    return raised.value


def keyed(key):
    return {"idempotency_key": key, "fingerprint": "lamp"}


def never(_):
    raise AssertionError("decided again")


def test_a_wait_concerns_only_its_append(call, evener_node, evener_client, monkeypatch):
    # A wait then takes several calls.
    monkeypatch.setattr(handled, "CALL_WAIT_MAX", 0.001)
    release, seen = threading.Event(), []

    def handle(delivery):
        assert delivery.event.subject != "bad", "no such customer"
        if delivery.event.subject == "slow":
            release.wait(TIMEOUT)
        seen.append(delivery.event.subject)

    evener_client.admin.context_create("shop")
    evener_node.run("p", handle, create={**ONE_ATTEMPT, "context": "shop"})
    bad, good, slow = (evener_client.append(Event("t", subject=it), context="shop") for it in ("bad", "good", "slow"))
    try:
        call("handled", "p", good, context="shop", timeout=TIMEOUT)
        assert seen == ["good"]
        error = error_of(call, "handled", "p", bad, context="shop", timeout=TIMEOUT)
        assert error.code == "EV0312" and "no such customer" in str(error)
        assert error_of(call, "handled", "p", slow, context="shop", timeout=0.02).code == "EV0606"
    finally:
        release.set()
    call("handled", "p", slow, context="shop", timeout=TIMEOUT)
    assert seen == ["good", "slow"]


def test_a_timeout_says_what_the_events_wait_for(call, evener_client):
    evener_client.admin.processor_create("p", remote=True, segments=1)
    evener_client.admin.processor_pause("p")
    appended = evener_client.append(Event("t"))
    until(lambda: "paused" in str(error_of(call, "handled", "p", appended, timeout=0)))
    call("handled", "p", call("decide", lambda _: None, stream="s"))
    with pytest.raises(TypeError, match="result of `append`"):
        call("handled", "p", 0)


@pytest.mark.parametrize("on", [{"stream": "s"}, {"tags": ["a=1", "b=2"]}])
def test_a_repetition_returns_the_first_result(call, evener_client, on):
    event = Event("t", tags=["a=1", "b=2"])
    assert not call("decide", lambda _: None, **keyed("k"), **on).already_stored
    first = call("decide", lambda _: [event, Timer.after("x", 3600, Event("late"))], **keyed("k"), **on)
    assert (first, event.tags) == (Appended(0, 1, False), ["a=1", "b=2"])
    assert call("decide", lambda _: Event("t", tags=event.tags), **keyed("other"), **on).first == 1
    assert call("decide", never, **keyed("k"), **on) == Appended(0, 1, True)
    assert error_of(call, "decide", never, stream="elsewhere", **keyed("k")).code == "EV0211"
    assert "key" in str(error_of(call, "decide", never, **keyed(""), **on))
    evener_client.admin.erase(position=0, reason="test")
    assert call("decide", never, **keyed("k"), **on) == Appended(0, 1, True)


def test_a_repetition_of_timers_alone_does_not_revive_them(call, evener_client):
    for is_pending in (True, False):
        call("decide", lambda _: Timer.after("x", 3600, Event("late")), stream="s", **keyed("k"))
        assert evener_client.admin.timer_cancel("x")["was_pending"] == is_pending


@pytest.mark.parametrize("change", [Event("t"), Timer.after("x", 3600, Event("late"))])
def test_a_key_with_another_fingerprint_is_refused(call, evener_client, change):
    def overtaken(_):
        evener_client.decide(lambda _: change, **request, fingerprint="lamp")
        return change

    request = {"stream": "s", "idempotency_key": "k"}
    assert error_of(call, "decide", overtaken, **request, fingerprint="sofa").code == "EV0211"
    assert call("decide", never, **request, fingerprint="lamp").already_stored
    for other in {"fingerprint": "sofa"}, {"fingerprint": ""}, {"fingerprint": "lamp", "stream": "t"}:
        assert error_of(call, "decide", never, **request | other).code == "EV0211"
    assert evener_client.head() + evener_client.admin.timer_list()["pending"] == 1
    assert not call("decide", lambda _: Event("t"), stream="s", fingerprint="no key").already_stored
    with pytest.raises(TypeError, match="pass a string"):
        call("decide", never, **request, fingerprint=b"lamp")


def test_a_key_needs_a_fingerprint(call, evener_node):
    with pytest.raises(TypeError, match="needs a `fingerprint`"):
        call("decide", never, stream="s", idempotency_key="k")
    body = json.dumps({"key": "k", "on": ["s"]}).encode()
    with pytest.raises(HTTPError) as refused:
        urlopen(Request(f"{evener_node.url}/decisions/find", body, {"content-type": "application/json"}))
    with refused.value as answer:
        assert json.load(answer)["code"] == "EV0114"


@pytest.mark.parametrize("later", [[Event("t")], [Event("t"), Timer.after("y", 3600, Event("late"))]])
def test_a_key_that_has_only_set_a_timer_stores_no_event(call, evener_client, later):
    def overtaken(_):
        evener_client.decide(lambda _: Timer.after("x", 3600, Event("late")), stream="s", **keyed("k"))
        return later

    assert call("decide", overtaken, stream="s", **keyed("k")).already_stored
    assert (evener_client.head(), evener_client.admin.timer_list()["pending"]) == (0, 1)


def test_a_context_that_is_created_again_has_no_keys(evener_client):
    admin = evener_client.admin
    for fingerprint in "lamp", "sofa":
        admin.context_create("shop")
        for key, change in {"event": Event("t"), "timer": Timer.cancel("x")}.items():
            request = {"stream": "s", "context": "shop", "idempotency_key": key, "fingerprint": fingerprint}
            assert not evener_client.decide(lambda _, change=change: change, **request).already_stored
        admin.erase(context="shop", delete_context=True, reason="test")
        until(lambda: "shop" not in str(admin.context_list()))


@pytest.mark.parametrize("subject", ["s", "a stream that the decision does not read"])
def test_a_repetition_that_overtakes_the_request_wins(call, evener_client, subject):
    def overtaken(_):
        evener_client.decide(lambda _: Event("keyed", subject=subject), stream="s", **keyed("k"))
        return Event("keyed", subject=subject)

    assert call("decide", overtaken, stream="s", attempts=1, **keyed("k")) == Appended(0, 1, True)
    assert evener_client.head() == 1


def test_concurrent_repetitions_see_no_refusal(evener_client):
    def request(n):
        key = f"s{n // 8}"
        return evener_client.decide(lambda it: never(it) if it else Event("t"), stream=key, **keyed(key))

    with ThreadPoolExecutor(8) as threads:
        results = list(threads.map(request, range(80)))
    assert len({(n // 8, it.first) for n, it in enumerate(results)}) == evener_client.head() == 10


def test_a_node_that_does_not_answer_in_time_is_not_taken_for_a_wrong_port(kind):
    release = threading.Event()
    with serving(Append=lambda *_: release.wait(TIMEOUT) and b"") as url:
        error = error_of(caller(kind, url), "append", Event("t"), timeout=0.1)
        release.set()
    assert error.code == "EV0401" and "majority" in error.hint and "port" not in error.hint
