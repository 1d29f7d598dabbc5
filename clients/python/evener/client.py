"""Appending, reading and following events."""

from __future__ import annotations

import json
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import grpc

from .credentials import are_given, handshake_failure, load_ca, load_token
from .v1 import evener_pb2 as pb
from .v1.evener_pb2_grpc import EventsStub

if TYPE_CHECKING:
    from .work import Reset

OPTIONS = [
    # Events may have a megabyte, and a page has at least one.
    ("grpc.max_receive_message_length", 8 << 20),
    # The longest pause between attempts to connect, so that a restarted node is soon used again.
    ("grpc.max_reconnect_backoff_ms", 1000),
    # A server that no longer answers is noticed, even if the client only waits for events.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Despite its name, this is how long an attempt to connect may take.
    ("grpc.min_reconnect_backoff_ms", 2000),
]
#: How often a call is repeated if a server cannot answer for now.
ATTEMPTS = 20
#: If no server was ever reached, a call fails after this time, in seconds: usually the address is wrong.
FIRST_ANSWER_TIMEOUT = 3.0
#: How long a server may take to answer an append, in seconds: it gives up after 10.
ANSWER_TIMEOUT = 15.0
#: The slowest upload that an append waits for, in bytes per second: half of what the server accepts.
BYTES_PER_SECOND_MIN = 32 << 10
#: How the details of a failed call begin if there was no connection to send it on.
UNSENT = ("failed to connect", "DNS resolution failed")
#: The codes of a failed TLS handshake, which may concern only one of the servers.
HANDSHAKE_CODES = ("EV0740", "EV0741")
#: The history of a reader that has seen nothing.
EMPTY_HISTORY = "0"


#: After these a call is repeated.
REPEATABLE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)


class EvenerError(Exception):
    """An error of the server, or of the connection to it: `code` is explained by `evener explain CODE`."""

    def __init__(self, error: pb.Error):
        super().__init__(f"{error.message} ({error.code}); {error.hint}")
        self.code = error.code
        self.hint = error.hint
        kind = getattr(error, "class")
        self.is_conflict = kind == pb.Error.CLASS_CONFLICT
        #: Whether the same request may succeed later.
        self.is_temporary = kind in (pb.Error.CLASS_OVERLOADED, pb.Error.CLASS_UNKNOWN)
        self.retry_after = error.retry_after_ms / 1000 if error.HasField("retry_after_ms") else None


@dataclass
class Event:
    """An event. `data` is any JSON value, or bytes."""

    type: str
    data: Any = None
    subject: str | None = None
    id: str = field(default_factory=lambda: str(uuid.uuid4()))
    source: str = "python"
    key: str | None = None
    tags: list[str] = field(default_factory=list)
    time: str | None = None
    extensions: dict[str, Any] = field(default_factory=dict)
    #: Only of events that were read: the place in the log, the number in the stream, and milliseconds since 1970.
    position: int | None = None
    revision: int | None = None
    recorded_ms: int | None = None

    def _message(self) -> pb.Event:
        payload: dict[str, bytes] = {}
        if isinstance(self.data, (bytes, bytearray)):
            payload["binary"] = bytes(self.data)
        elif self.data is not None:
            payload["json"] = json.dumps(self.data, separators=(",", ":")).encode()
        extensions = {name: json.dumps(value) for name, value in self.extensions.items()}
        given = {"subject": self.subject, "key": self.key, "time": self.time}
        given = {name: value for name, value in given.items() if value is not None}
        tags = _texts("tags", self.tags)
        return pb.Event(
            id=self.id, source=self.source, type=self.type, tags=tags, extensions=extensions, **given, **payload
        )

    @classmethod
    def _of(cls, stored: pb.StoredEvent) -> Event:
        event = stored.event
        payload = event.WhichOneof("data")
        data = {"json": lambda: json.loads(event.json), "binary": lambda: event.binary, None: lambda: None}[payload]()
        optional = lambda name: getattr(event, name) if event.HasField(name) else None  # noqa: E731
        return cls(
            type=event.type,
            data=data,
            subject=optional("subject"),
            id=event.id,
            source=event.source,
            key=optional("key"),
            tags=list(event.tags),
            time=optional("time"),
            extensions={name: json.loads(value) for name, value in event.extensions.items()},
            position=stored.position,
            revision=stored.revision if stored.HasField("revision") else None,
            recorded_ms=stored.recorded_ms,
        )


@dataclass(frozen=True)
class Appended:
    """The positions of appended events: of the first one, and after the last one."""

    first: int
    next: int
    already_stored: bool


class Reading(Iterator[Event]):
    """The events of a read. At its end `marker` is set: the condition of an append that is based on the read.

    `history` identifies the events that its positions refer to. To resume, pass it together with `start`.
    """

    def __init__(self, pages: Iterable[pb.ReadResponse | pb.TailResponse], history: str = EMPTY_HISTORY):
        self.history = history
        self.marker: int | None = None
        self.next_position: int | None = None
        self._events = self._iterate(pages)
        self._error: Exception | None = None

    def _iterate(self, pages: Iterable[pb.ReadResponse | pb.TailResponse]) -> Iterator[Event]:
        for page in pages:
            self.history = page.history or self.history
            yield from map(Event._of, page.events)
            self.next_position = page.next
            if isinstance(page, pb.TailResponse) or page.HasField("marker"):
                self.marker = page.marker

    def __next__(self) -> Event:
        if self._error is not None:
            raise self._error
        try:
            return next(self._events)
        except StopIteration:
            raise
        except Exception as error:
            # Otherwise the next call would find the end, as if there were no more events.
            self._error = error
            raise


class Server:
    """The connection to a server at `host:port`."""

    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None = None):
        if _is_https(address):
            self.address = address.partition("://")[2].rstrip("/")
            self.channel = grpc.secure_channel(self.address, credentials, options=OPTIONS)
        else:
            self.address = address.removeprefix("http://").rstrip("/")
            self.channel = grpc.insecure_channel(self.address, options=OPTIONS)
        #: Whether a TLS handshake ever failed.
        self.handshake_failed = False
        #: Whether there ever was a connection.
        self.was_reached = False

    def error(self, failed: grpc.RpcError) -> Exception:
        """Returns the error of a failed call: the server's own one, if it has answered."""
        for name, value in failed.trailing_metadata() or ():
            if name == "evener-error-bin":
                self.was_reached = True
                return EvenerError(pb.Error.FromString(value))
        if failed.code() not in REPEATABLE:
            return failed
        details = failed.details() or ""
        hint = "check that a node runs there, and that it is the port for clients: by default 4750, not 4751"
        if details.startswith(UNSENT) and (failure := handshake_failure(details)):
            (code, hint), kind, self.handshake_failed = failure, "CLASS_UNAUTHORIZED", True
        elif details.startswith(UNSENT):
            code, kind = "EV0601", "CLASS_OVERLOADED"
        else:
            # There was a connection, so the server may have received the call.
            code, kind, self.was_reached = "EV0401", "CLASS_UNKNOWN", True
        message = f"no answer from {self.address}: {details.rpartition('last error: ')[2]}"
        return EvenerError(pb.Error(code=code, message=message, hint=hint, **{"class": kind}))


class Client:
    """A client of the nodes at these addresses, as `127.0.0.1:4750`. A call uses the first one that answers.

    For `https://` addresses, `ca` is the path or the bytes of the cluster's CA, and `token` an access token. The
    defaults are EVENER_CA, and EVENER_TOKEN or the content of EVENER_TOKEN_FILE. A token is never sent in plaintext.
    """

    def __init__(self, *servers: str, ca: str | os.PathLike[str] | bytes | None = None, token: str | None = None):
        servers = servers or ("127.0.0.1:4750",)
        if are_given(ca, token):
            servers = tuple(address if "://" in address else f"https://{address}" for address in servers)
        credentials = _credentials(load_ca(ca), load_token(token)) if any(map(_is_https, servers)) else None
        self._servers = [Server(address, credentials) for address in servers]
        self._first = 0

    def append(
        self,
        events: Event | Iterable[Event],
        *,
        unless: Mapping[str, list[str]] | None = None,
        marker: int | None = None,
        expect: Mapping[str, int | None] | None = None,
        context: str = "default",
    ) -> Appended:
        """Appends events: all or none.

        `unless={"types": […], "tags": […]}` refuses them if such an event exists at or after `marker`, which a read
        returns. `expect={"order-7": 3}` refuses them unless the stream is at this revision; None: it has no event.
        """
        events = [events] if isinstance(events, Event) else events
        conditions = []
        if unless is not None or marker is not None:
            conditions.append(pb.Condition(criteria=_criteria(**unless or {}), marker=marker or 0))
        request = pb.AppendRequest(
            events=[event._message() for event in events],
            conditions=conditions,
            context=context,
            expectations=[
                pb.Expectation(stream=stream, no_stream=True)
                if revision is None
                else pb.Expectation(stream=stream, revision=revision)
                for stream, revision in (expect or {}).items()
            ],
        )
        # Repeating it with the same ids stores the events once.
        timeout = ANSWER_TIMEOUT + request.ByteSize() / BYTES_PER_SECOND_MIN
        answer = self._call(lambda stub: stub.Append(request, timeout=timeout))
        return Appended(answer.first, answer.next, answer.already_stored)

    def read(
        self,
        *,
        types: Iterable[str] = (),
        tags: Iterable[str] = (),
        stream: str | None = None,
        start: int = 0,
        limit: int | None = None,
        backwards: bool = False,
        context: str = "default",
        history: str | None = None,
    ) -> Reading:
        """Reads existing events: of any of the types, with all of the tags.

        With the `history` of an earlier reading, it fails with EV0110 if events were lost since then, as by a restore.
        """
        request = pb.ReadRequest(criteria=_criteria(types, tags), stream=stream, limit=limit, backwards=backwards)
        request.context, request.history = context, history or EMPTY_HISTORY
        setattr(request, "from", start)
        return Reading(self._pages(lambda stub: stub.Read(request)), request.history)

    def tail(
        self,
        *,
        types: Iterable[str] = (),
        tags: Iterable[str] = (),
        stream: str | None = None,
        start: int = 0,
        context: str = "default",
        history: str | None = None,
    ) -> Reading:
        """Reads existing events and then new ones, until the connection breaks. See `read` for `history`."""
        request = pb.TailRequest(criteria=_criteria(types, tags), stream=stream)
        request.context, request.history = context, history or EMPTY_HISTORY
        setattr(request, "from", start)
        return Reading(self._pages(lambda stub: stub.Tail(request)), request.history)

    def work(
        self,
        processor: str,
        handler: Callable[..., None],
        *,
        credits: int = 16,
        concurrency: int = 1,
        stop: threading.Event | None = None,
        before_replay: Callable[[Reset], Any] | None = None,
        after_replay: Callable[[Reset], Any] | None = None,
    ) -> None:
        """Handles the events of a processor that was created with `--remote`, until `stop` is set or Ctrl-C.

        See `evener.work`. The program is connected to all servers, and handles up to `credits` events of each at a
        time, `concurrency` of them of one segment. Name every node: each delivers only the events of its own segments.

        After a reset, `before_replay` runs before any event is handled, and `after_replay` when the replay has ended.
        Each runs at least once, in one of the connected programs, and is retried if it raises an exception.
        """
        from .work import Handlers, work

        handlers = Handlers(handler, before_replay, after_replay)
        work(self._servers, processor, handlers, credits, concurrency, stop or threading.Event())

    def close(self) -> None:
        """Closes the connections."""
        for server in self._servers:
            server.channel.close()

    def _pages(self, call: Callable[[EventsStub], Iterator[Any]]) -> Iterator[Any]:
        """Yields the pages of a read. It begins when the first one is wanted, at the first server that answers."""

        def begin(stub: EventsStub) -> tuple[Any, Iterator[Any]]:
            pages = call(stub)
            return next(pages, None), pages

        page, pages = self._call(begin)
        server = self._servers[self._first]
        try:
            while page is not None:
                yield page
                page = next(pages, None)
        except grpc.RpcError as failed:
            raise server.error(failed) from failed

    def _call(self, call: Callable[[EventsStub], Any]) -> Any:
        begun, unknown = time.monotonic(), None
        for attempt in range(1, ATTEMPTS + 1):
            first = self._first
            server = self._servers[first]
            try:
                answer = call(EventsStub(server.channel))
                server.was_reached = True
                return answer
            except grpc.RpcError as failed:
                error = server.error(failed)
                repeatable = failed.code() in REPEATABLE
                # After an attempt that may have taken effect, no later one proves that the call had none.
                if repeatable and getattr(error, "code", None) == "EV0401":
                    unknown = error
                is_absent = attempt >= len(self._servers) and not any(server.was_reached for server in self._servers)
                is_late = is_absent and time.monotonic() - begun > FIRST_ANSWER_TIMEOUT
                if not repeatable or is_late or is_misconfigured(self._servers) or attempt == ATTEMPTS:
                    raise (unknown if repeatable and unknown else error) from failed
                # Another thread may have moved on already.
                if self._first == first:
                    self._first = (first + 1) % len(self._servers)
                time.sleep(min(0.05 * 2 ** (attempt - 1), 1.0))
        raise AssertionError("the last attempt returns or raises")


def is_misconfigured(servers: list[Server]) -> bool:
    """Returns whether TLS has failed with every server from the start, so that retries will not help."""
    return all(server.handshake_failed and not server.was_reached for server in servers)


def _is_https(address: str) -> bool:
    return address.lower().startswith("https://")


def _credentials(ca: bytes | None, token: str | None) -> grpc.ChannelCredentials:
    tls = grpc.ssl_channel_credentials(ca)
    return tls if token is None else grpc.composite_channel_credentials(tls, grpc.access_token_call_credentials(token))


def _texts(name: str, values: Iterable[str]) -> list[str]:
    """Returns the values of a list. A text is refused: it would be a list of its characters."""
    if isinstance(values, str):
        raise TypeError(f"`{name}` must be a list: write [{values!r}]")
    return list(values)


def _criteria(types: Iterable[str] = (), tags: Iterable[str] = ()) -> list[pb.Criterion]:
    item = pb.Criterion(types=_texts("types", types), tags=_texts("tags", tags))
    return [item] if item.types or item.tags else []
