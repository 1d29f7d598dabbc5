"""A server whose frames a test chooses, and one way to call both clients."""

import asyncio
import inspect
import socket
import threading
from contextlib import contextmanager, suppress

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import Settings
from hyperframe.frame import GoAwayFrame
from support import TIMEOUT

from evener import AsyncClient, Client
from evener.transport.session import framed
from evener.v1 import evener_pb2 as pb

ACCEPTED = [(":status", "200"), ("content-type", "application/grpc")]
ANSWERS = {
    "Head": pb.HeadResponse(head=7),
    "Append": pb.AppendResponse(next=1),
    "AppendStream": pb.AppendStreamResponse(appended=pb.AppendResponse(next=1)),
    "ReadPage": pb.ReadResponse(marker=0),
    "ReadPages": pb.ReadResponse(marker=0),
}


class Request:
    """One message of a call. A script answers it with these methods."""

    def __init__(self, peer, stream, headers, body):
        self.peer, self.stream, self.headers, self.body = peer, stream, headers, body
        self.method = headers[":path"].rpartition("/")[2]

    def answer(self):
        self.send(framed(ANSWERS[self.method]))
        if self.method not in ("AppendStream", "ReadPages"):
            self.end()

    def send(self, data):
        if self.stream not in self.peer.accepted:
            self.peer.accepted.add(self.stream)
            self.peer.h2.send_headers(self.stream, ACCEPTED)
        self.peer.h2.send_data(self.stream, data)

    def end(self, status=0, *trailers):
        first = [] if self.stream in self.peer.accepted else ACCEPTED
        self.peer.h2.send_headers(self.stream, [*first, ("grpc-status", str(status)), *trailers], end_stream=True)


class Peer:
    """The server's side of one connection."""

    def __init__(self, server, sock):
        self.server, self.socket, self.lock = server, sock, threading.RLock()
        self.h2 = H2Connection(H2Configuration(client_side=False, header_encoding="utf-8"))
        self.h2.local_settings = Settings(client=False, initial_values=server.settings)
        self.accepted, self.calls, self.events, self.is_closed = set(), {}, [], False

    def flush(self):
        self.socket.sendall(self.h2.data_to_send())

    def go_away(self, last_stream):
        # h2 would send nothing after its own GOAWAY.
        self.flush()
        self.socket.sendall(GoAwayFrame(last_stream_id=last_stream).serialize())

    def close(self):
        with suppress(OSError):
            self.flush()
            self.socket.shutdown(socket.SHUT_RDWR)

    def seen(self, kind):
        return [event for event in self.events if isinstance(event, kind)]

    def serve(self):
        with suppress(OSError):
            if self.server.tls is not None:
                self.socket = self.server.tls.wrap_socket(self.socket, server_side=True)
            self.h2.initiate_connection()
            self.flush()
            while data := self.socket.recv(1 << 16):
                with self.lock:
                    for event in [] if self.server.is_frozen else self.h2.receive_data(data):
                        self.take(event)
                    self.flush()
        self.socket.close()
        self.is_closed = True

    def take(self, event):
        self.events.append(event)
        if isinstance(event, events.RequestReceived):
            self.calls[event.stream_id] = dict(event.headers), bytearray()
        elif isinstance(event, events.DataReceived):
            self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            headers, buffer = self.calls[event.stream_id]
            buffer += event.data
            if self.server.buffers_bodies and not event.stream_ended:
                return
            while len(buffer) >= (end := 5 + int.from_bytes(buffer[1:5], "big")):
                self.server.requests.append(request := Request(self, event.stream_id, headers, bytes(buffer[5:end])))
                del buffer[:end]
                (self.server.script.pop(0) if self.server.script else Request.answer)(request)


class Listener:
    """Passes each connection to `serve`, in a thread."""

    def __init__(self, serve):
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.port = self._socket.getsockname()[1]
        self.url = f"127.0.0.1:{self.port}"
        threading.Thread(target=self._accept, args=[serve], daemon=True).start()

    def _accept(self, serve):
        with suppress(OSError):
            while True:
                sock = self._socket.accept()[0]
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=serve, args=[sock], daemon=True).start()

    def close(self):
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()


class Server(Listener):
    """Passes each request to the next function in `script`, and answers those after the last one."""

    def __init__(self):
        self.script, self.requests, self.peers, self.settings = [], [], [], {}
        self.tls, self.is_frozen, self.buffers_bodies = None, False, False
        super().__init__(self.serve)

    def serve(self, sock):
        self.peers.append(peer := Peer(self, sock))
        peer.serve()

    def calls(self):
        """Returns the connection, the stream and the method of each request."""
        return [(self.peers.index(it.peer), it.stream, it.method) for it in self.requests]

    def close(self):
        super().close()
        for peer in self.peers:
            peer.close()


class OnLoop:
    """An `AsyncClient` or its reading, with methods that block."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def __getattr__(self, name):
        async def call(*arguments, **options):
            result = getattr(self._target, name)(*arguments, **options)
            return await result if inspect.isawaitable(result) else OnLoop(result, self._loop)

        return lambda *it, **options: asyncio.run_coroutine_threadsafe(call(*it, **options), self._loop).result(TIMEOUT)

    def __next__(self):
        return self.__getattr__("__anext__")()


@contextmanager
def connected(kind, *servers, **options):
    """Yields a client of the kind `sync` or `asyncio`."""
    if kind == "sync":
        with Client(*servers, **options) as client:
            yield client
        return
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    client = OnLoop(AsyncClient(*servers, **options), loop)
    try:
        yield client
    finally:
        client.close()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
