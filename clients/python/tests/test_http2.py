"""How the clients follow HTTP/2 and gRPC, and use open streams."""

import asyncio
import base64
import gc
import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from h2 import events
from h2.errors import ErrorCodes
from h2.settings import SettingCodes
from http2 import Request, Server, connected
from hyperframe.frame import HeadersFrame
from support import TIMEOUT, until

from evener import AsyncClient, Client, EvenerError, Event
from evener.transport import channel, session
from evener.transport.session import framed
from evener.v1 import evener_pb2 as pb

#: A call with this timeout has one attempt, unless the server is slower than that.
ONCE = 0.05


@pytest.fixture
def server():
    server = Server()
    yield server
    server.close()


@pytest.fixture
def client(kind, server):
    with connected(kind, server.url) as client:
        yield client


def command(client):
    return client.decide(lambda _: Event("t"), stream="s")


def ignore(_):
    pass


def refuse(code, kind=pb.Error.CLASS_INVALID):
    encoded = base64.b64encode(pb.Error(code=code, **{"class": kind}).SerializeToString()).rstrip(b"=")
    return lambda request: request.end(9, ("evener-error-bin", encoded))


def code_of(call, *arguments, **options):
    with pytest.raises(EvenerError) as raised:
        call(*arguments, **options)
    return raised.value.code


def page(data_bytes, **fields):
    stored = pb.StoredEvent(event=pb.Event(type="t", binary=bytes(data_bytes)))
    return framed(pb.ReadResponse(events=[stored], **fields))


def push(request, data, until_stalled=False):
    """Sends what flow control allows, and returns the rest."""
    peer, stalled = request.peer, time.monotonic() + 1
    while data and not (until_stalled and time.monotonic() > stalled):
        with peer.lock:
            if size := min(peer.h2.local_flow_control_window(request.stream), 50_000):
                request.send(data[:size])
                peer.flush()
                data, stalled = data[size:], time.monotonic() + 1
        time.sleep(0.001)
    return data


def test_commands_share_two_streams(server, client):
    for _ in range(3):
        command(client)
    assert server.calls() == [(0, 1, "ReadPages"), (0, 3, "AppendStream")] * 3


@pytest.mark.parametrize("refusal", [lambda it: it.end(12), refuse("EV0601", pb.Error.CLASS_OVERLOADED)])
def test_calls_are_unary_after_a_refused_stream(server, client, refusal):
    server.script = [refusal, Request.answer, refusal]
    command(client)
    command(client)
    methods = ["ReadPages", "ReadPage", "AppendStream", "Append", "ReadPage", "Append"]
    assert [it.method for it in server.requests] == methods


@pytest.mark.parametrize("timeout", [None, 1])
def test_calls_pass_a_proxy_that_buffers_request_bodies(kind, server, timeout):
    server.buffers_bodies = True
    with connected(kind, server.url, timeout=timeout) as client:
        command(client)
        command(client)
    assert [it.method for it in server.requests] == ["ReadPages", "AppendStream", "ReadPage", "Append"]


def test_a_stream_whose_requests_have_ended_is_not_used_again(server, client, monkeypatch):
    monkeypatch.setattr(channel, "UNARY_TIME", 0)
    server.buffers_bodies = True
    for _ in range(2):
        client.append(Event("t"))
    assert server.calls() == [(0, 1, "AppendStream"), (0, 3, "AppendStream")]


def test_a_slow_answer_on_an_accepted_stream_leaves_it_open(server, client):
    server.script = [lambda it: (it.send(b""), it.peer.flush(), time.sleep(2 * channel.ACCEPT_TIME), it.answer())]
    for _ in range(2):
        client.append(Event("t"))
    assert server.calls() == [(0, 1, "AppendStream")] * 2


def test_a_refused_append_leaves_its_stream_open(server, client):
    server.script = [lambda it: it.send(framed(pb.AppendStreamResponse(error=pb.Error(code="EV0200"))))]
    assert code_of(client.append, Event("t")) == "EV0200"
    client.append(Event("t"))
    assert server.calls() == [(0, 1, "AppendStream")] * 2


def test_a_failed_load_ends_only_its_stream(server, client):
    command(client)
    server.script = [refuse("EV0111")]
    assert code_of(command, client) == "EV0111"
    command(client)
    assert server.calls()[2:] == [(0, 1, "ReadPages"), (0, 5, "ReadPages"), (0, 3, "AppendStream")]


def test_a_load_whose_stream_ends_without_an_answer_is_repeated(server, client):
    command(client)
    server.script = [Request.end]
    command(client)
    assert [it.method for it in server.requests[2:]] == ["ReadPages", "ReadPage", "AppendStream"]


def test_a_timeout_resets_the_stream_so_that_no_later_append_gets_its_answer(server, client):
    client.append(Event("t"))
    server.script = [ignore]
    assert code_of(client.append, Event("t"), timeout=ONCE) == "EV0401"
    client.append(Event("t"))
    assert [it.stream for it in server.requests] == [1, 1, 3]
    assert [it.stream_id for it in server.peers[0].seen(events.StreamReset)] == [1]


def test_a_cancelled_append_resets_its_stream(server):
    async def run():
        async with AsyncClient(server.url) as client:
            task = asyncio.create_task(client.append(Event("t")))
            await asyncio.to_thread(until, lambda: server.requests)
            task.cancel()
            await client.append(Event("t"))

    server.script = [ignore]
    asyncio.run(run())
    assert [it.stream for it in server.requests] == [1, 3] and server.peers[0].seen(events.StreamReset)


def test_a_slow_load_holds_up_no_other(server, client):
    server.script = [ignore]
    with ThreadPoolExecutor() as threads:
        slow = threads.submit(command, client)
        request = until(lambda: server.requests)[0]
        command(client)
        with request.peer.lock:
            request.answer()
            request.peer.flush()
        slow.result(TIMEOUT)


def test_tasks_wait_for_the_streams_that_the_server_allows(server):
    async def run():
        async with AsyncClient(server.url) as client:
            await asyncio.gather(*(call for _ in range(50) for call in (command(client), client.head())))

    server.settings = {SettingCodes.MAX_CONCURRENT_STREAMS: 3}
    asyncio.run(run())
    assert (len(server.peers), len(server.requests)) == (1, 150)


def test_tasks_get_their_streams_in_turn(server):
    async def call(client, name):
        for _ in range(5):
            await client.head(context=name)

    async def run():
        async with AsyncClient(server.url) as client:
            await client.head()
            await asyncio.gather(*(call(client, name) for name in "abc"))

    server.settings = {SettingCodes.MAX_CONCURRENT_STREAMS: 1}
    asyncio.run(run())
    assert "".join(pb.HeadRequest.FromString(it.body).context for it in server.requests[1:]) == "abc" * 5


def test_idle_streams_and_connections_are_closed(server, client, monkeypatch):
    monkeypatch.setattr(session, "IDLE_TIME", 1.0)
    command(client)
    until(lambda: client.head() and len(server.peers[0].seen(events.StreamReset)) == 2)
    until(lambda: server.peers[0].is_closed)
    command(client)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_connections_of_closed_loops_are_not_kept(server):
    client = AsyncClient(server.url)
    for _ in range(3):
        asyncio.run(client.head())
    gc.collect()
    until(lambda: [peer.is_closed for peer in server.peers] == [True, True, False])
    asyncio.run(client.close())


def test_an_answer_still_arrives_after_goaway(server, client):
    server.script = [lambda it: (it.peer.go_away(it.stream), it.answer())]
    client.append(Event("t"))
    client.append(Event("t"))
    assert server.calls() == [(0, 1, "AppendStream"), (1, 1, "AppendStream")]
    until(lambda: server.peers[0].is_closed)


def test_goaway_closes_an_idle_connection(server, client):
    command(client)
    server.peers[0].go_away((1 << 31) - 1)
    begun = time.monotonic()
    until(lambda: server.peers[0].is_closed)
    assert time.monotonic() - begun < session.IDLE_TIME / 2


@pytest.mark.parametrize(
    "refusal", [lambda it: it.peer.go_away(0), lambda it: it.peer.h2.reset_stream(it.stream, ErrorCodes.REFUSED_STREAM)]
)
def test_a_stream_that_was_not_taken_has_had_no_effect(server, client, refusal):
    server.script = [refusal, refusal, refusal, refuse("EV0100"), refuse("EV0100")]
    with pytest.raises(EvenerError, match="EV0100") as raised:
        client.append(Event("t"))
    assert not raised.value._follows_unknown


@pytest.mark.parametrize(
    "failure",
    [
        lambda it: it.peer.h2.reset_stream(it.stream, ErrorCodes.INTERNAL_ERROR),
        lambda it: it.peer.h2.reset_stream(it.stream, ErrorCodes.NO_ERROR),
        lambda it: it.peer.close(),
        lambda it: (it.peer.go_away(it.stream), it.peer.close()),
        lambda it: it.peer.h2.send_headers(it.stream, [(":status", "502")]),
        lambda it: it.peer.h2.send_headers(it.stream, [(":status", "200"), ("content-type", "text/html")]),
        lambda it: (it.send(b""), it.peer.h2.end_stream(it.stream)),
        lambda it: (it.send(b"\0\0\0\0\2\1"), it.end()),
        lambda it: it.send(b"\0\0\0\0\1\xff"),
        lambda it: it.send(b"\1\0\0\0\0"),
        lambda it: it.peer.socket.sendall(bytes(9)),
        lambda it: it.end(14),
        Request.end,
    ],
)
def test_an_append_without_a_valid_answer_has_an_unknown_outcome_and_is_repeated(server, client, failure):
    server.script = [failure, lambda it: (it.send(b""), refuse("EV0100")(it))]
    with pytest.raises(EvenerError, match="EV0100") as raised:
        client.append(Event("t"))
    first, second = server.requests
    assert raised.value._follows_unknown and first.body == second.body


@pytest.mark.parametrize(
    "refusal", [lambda it: it.peer.go_away(0), lambda it: it.peer.h2.reset_stream(it.stream, ErrorCodes.REFUSED_STREAM)]
)
def test_a_stream_that_was_accepted_cannot_be_refused(server, client, refusal):
    client.append(Event("t"))
    server.script = [refusal, lambda it: (it.send(b""), refuse("EV0100")(it))]
    with pytest.raises(EvenerError, match="EV0100") as raised:
        client.append(Event("t"))
    assert raised.value._follows_unknown


def test_no_append_is_sent_on_a_connection_that_was_closed_while_idle(server, client):
    command(client)
    server.close()
    time.sleep(0.1)
    assert code_of(client.append, Event("t"), timeout=1) == "EV0601"


@pytest.mark.parametrize(
    ("answer", "code", "details"),
    [
        (lambda it: it.end(7, ("grpc-message", "gr%C3%BC%C3%9Fe")), "PERMISSION_DENIED", "grüße"),
        (lambda it: (it.send(framed(pb.HeadResponse())), it.end(5)), "NOT_FOUND", ""),
        (lambda it: it.peer.h2.send_headers(it.stream, [(":status", "404")]), "UNIMPLEMENTED", "404"),
        (lambda it: it.peer.h2.reset_stream(it.stream, ErrorCodes.ENHANCE_YOUR_CALM), "RESOURCE_EXHAUSTED", "11"),
    ],
)
def test_a_foreign_status_is_an_error_of_grpc(kind, server, client, answer, code, details):
    server.script = [answer]
    with pytest.raises(grpc.RpcError) as raised:
        client.head()
    assert raised.value.code() is grpc.StatusCode[code] and details in raised.value.details()
    assert isinstance(raised.value, grpc.Call if kind == "sync" else grpc.aio.AioRpcError)


def test_no_append_is_sent_on_a_connection_that_was_closed_while_the_loop_stood_still(server):
    async def run():
        async with AsyncClient(server.url) as client:
            await command(client)
            server.close()
            time.sleep(0.1)
            await client.append(Event("t"), timeout=1)

    assert code_of(asyncio.run, run()) == "EV0601"


def test_an_append_whose_stream_is_reset_is_not_taken_for_a_refused_one(server, client):
    server.script = [lambda it: it.peer.h2.reset_stream(it.stream, ErrorCodes.ENHANCE_YOUR_CALM)]
    with pytest.raises(grpc.RpcError):
        client.append(Event("t"))
    assert len(server.requests) == 1


def test_an_error_may_be_in_the_only_headers_or_in_trailers(server, client):
    server.script = [refuse("EV0101"), lambda it: (it.send(b""), refuse("EV0102")(it))]
    assert [code_of(client.head), code_of(client.head)] == ["EV0101", "EV0102"]


def test_a_call_tells_the_server_its_deadline(server, client):
    client.head(timeout=5)
    assert 0 < int(server.requests[0].headers["grpc-timeout"].removesuffix("m")) <= 5000


def test_messages_may_span_frames_and_share_them(server, client):
    def answer(request):
        for byte in page(1, next=1):
            request.send(bytes([byte]))
            request.peer.flush()
        request.send(page(2, next=2) + page(3, next=3, marker=3))
        request.end()

    server.script = [answer]
    reading = client.read()
    assert [len(next(reading).data) for _ in range(3)] == [1, 2, 3]


def test_a_large_request_follows_a_small_window(server, client):
    server.settings = {SettingCodes.INITIAL_WINDOW_SIZE: 1000}
    client.append(Event("t", bytes(300_000)))
    assert len(pb.AppendRequest.FromString(server.requests[0].body).events[0].binary) == 300_000


def test_an_answer_may_be_larger_than_the_window_and_than_the_usual_limit(server, client):
    server.script = [ignore]
    with ThreadPoolExecutor() as threads:
        first = threads.submit(next, client.read())
        push(until(lambda: server.requests)[0], page(6 << 20, marker=1))
        assert len(first.result(TIMEOUT).data) == 6 << 20


def test_a_large_answer_may_end_just_before_the_answer_to_a_cancelled_call(server):
    async def run():
        async with AsyncClient(server.url) as client:
            with pytest.raises(EvenerError):
                await client.head(timeout=ONCE * 10)
            reading = asyncio.create_task(client.read().all())
            request = await asyncio.to_thread(until, lambda: server.requests[1:] and server.requests[1])
            data, half = page(session.STREAM_WINDOW // 2, marker=1), session.STREAM_WINDOW // 2
            await asyncio.to_thread(push, request, data[: half - 1])
            with request.peer.lock:
                request.send(data[half - 1 : half])
                request.send(data[half:])
                request.end()
                # 0x88 is the status 200.
                late = HeadersFrame(1, b"\x88", flags=["END_HEADERS"]).serialize()
                request.peer.socket.sendall(request.peer.h2.data_to_send() + late)
            await reading
            await client.head()

    server.script = [ignore, ignore]
    asyncio.run(run())
    assert server.calls() == [(0, 1, "Head"), (0, 3, "Read"), (0, 5, "Head")]


def test_a_slow_reader_holds_up_only_its_own_stream(server, client):
    server.script = [lambda it: it.send(page(1))]
    reading = client.read()
    next(reading)
    rest = push(server.requests[0], page(100_000) * 60, until_stalled=True)
    assert rest and client.head() == 7
    with ThreadPoolExecutor() as threads:
        threads.submit(push, server.requests[0], rest)
        assert all(len(next(reading).data) == 100_000 for _ in range(60))
    reading.close()
    until(lambda: server.peers[0].seen(events.StreamReset))


def test_pings_are_answered_while_nobody_reads(server, client):
    server.script = [lambda it: it.send(page(1))]
    reading, peers = client.read(), server.peers
    next(reading)
    with peers[0].lock:
        peers[0].h2.ping(b"12345678")
        peers[0].flush()
    until(lambda: peers[0].seen(events.PingAckReceived))
    reading.close()


def test_pings_tell_a_slow_server_from_a_frozen_one(kind, server, monkeypatch):
    monkeypatch.setattr(session, "PING_AFTER", 0.5)
    monkeypatch.setattr(session, "PING_TIMEOUT", 1.5)
    server.script, other = [ignore], Server()
    with connected(kind, server.url, other.url) as client, ThreadPoolExecutor() as threads:
        head = threads.submit(client.head, timeout=TIMEOUT)
        until(lambda: server.peers and len(server.peers[0].seen(events.PingReceived)) > 5)
        assert not head.done()
        server.is_frozen = True
        assert head.result(10) == 7
    other.close()


def test_a_closed_client_sends_neither_a_waiting_append_nor_a_load_again(server):
    async def run():
        async with AsyncClient(server.url) as client:
            await client.head()
            server.script = [ignore]
            calls = asyncio.gather(command(client), client.append(Event("t")), return_exceptions=True)
            await asyncio.to_thread(until, lambda: not server.script)
        return await calls

    server.settings = {SettingCodes.MAX_CONCURRENT_STREAMS: 1}
    assert [str(it) for it in asyncio.run(run())] == ["the client is closed"] * 2
    assert server.calls() == [(0, 1, "Head"), (0, 3, "ReadPages")]


def test_a_frozen_server_loses_all_its_connections(server, monkeypatch):
    monkeypatch.setattr(session, "PING_AFTER", 0.5)
    monkeypatch.setattr(session, "PING_TIMEOUT", 0.5)
    server.script, other = [lambda it: it.send(page(1))], Server()
    with Client(server.url, other.url) as client:
        with client.read() as reading:
            next(reading)
            client.head()
        server.is_frozen, begun = True, time.monotonic()
        client.head()
        until(lambda: [peer.is_closed for peer in server.peers] == [True, True])
    assert time.monotonic() - begun < session.IDLE_TIME / 2
    other.close()


def test_closing_the_client_ends_a_waiting_call(server, client):
    server.script = [ignore]
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(next, client.tail())
        until(lambda: server.requests)
        client.close()
        assert "closed" in str(waiting.exception(5))


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
def test_a_signal_handler_may_use_the_client_and_interrupt_its_call(server, error):
    def interrupt(*_):
        assert client.head() == 7
        raise error

    before = signal.signal(signal.SIGUSR1, interrupt)
    server.script = [lambda _: os.kill(os.getpid(), signal.SIGUSR1)]
    try:
        with Client(server.url) as client:
            with pytest.raises(error):
                client.append(Event("t"))
            client.append(Event("t"))
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert server.calls()[0] != server.calls()[2]


def test_an_interrupted_write_is_not_repeated(server, monkeypatch):
    def interrupted(sock, data):
        writes.append(send(sock, data))
        raise KeyboardInterrupt

    writes, send = [], socket.socket.send
    with Client(server.url) as client:
        client.append(Event("t"))
        monkeypatch.setattr(socket.socket, "send", interrupted)
        with pytest.raises(KeyboardInterrupt):
            client.append(Event("t"))
    assert len(writes) == 1


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_opens_its_own_connection(server):
    with Client(server.url) as client:
        command(client)
        if (child := os.fork()) == 0:
            try:
                command(client)
                client.close()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        command(client)
    assert [peer for peer, _, _ in server.calls()] == [0, 0, 1, 1, 0, 0]


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("is_connecting", [False, True])
def test_a_forked_child_leaves_the_connection_of_an_async_client_to_its_parent(server, is_connecting):
    async def use_and_close(client):
        await client.head(timeout=2)
        await client.close()

    async def run():
        async with AsyncClient(server.url) as client:
            first = asyncio.create_task(client.head())
            await (asyncio.sleep(0) if is_connecting else first)
            if (child := os.fork()) == 0:
                try:
                    asyncio.run(use_and_close(client))
                    os._exit(0)
                finally:
                    os._exit(1)
            assert os.waitpid(child, 0)[1] == 0
            assert [await first, await client.head(timeout=2)] == [7, 7]

    asyncio.run(run())
    assert len(server.peers) == 2


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_an_async_client_closes_its_connection_although_a_child_has_the_socket(server):
    async def run():
        async with AsyncClient(server.url) as client:
            await client.head()
            if (child := os.fork()) == 0:
                time.sleep(2 * TIMEOUT)
                os._exit(0)
        return child

    child = asyncio.run(run())
    try:
        until(lambda: server.peers[0].is_closed)
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
