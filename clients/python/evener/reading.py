"""Reads and tails, which continue on the next server if one fails."""

from abc import ABC, abstractmethod
from asyncio import CancelledError
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, Self
from uuid import UUID

import grpc

from .calls import Criteria, items
from .credentials import Access
from .event import Event
from .servers import ANSWER_TIMEOUT, Attempts, Server, Servers
from .typed import Classes, Types
from .v1 import evener_pb2 as pb
from .values import data_of, text

#: What a reading does at an erased event.
Erased = Literal["fail", "skip", "stubs"]

#: The history of a reader that has seen nothing.
EMPTY_HISTORY = "0"

#: The longest that a tail waits for a page, in seconds.
PAGE_TIMEOUT_MAX = 16 * ANSWER_TIMEOUT


class Reader[R: Progress](ABC):
    """The methods of a client that begin a reading."""

    _servers: Servers

    def read(
        self,
        *,
        types: Types = (),
        tags: Iterable[str] = (),
        criteria: Criteria | None = None,
        stream: str | UUID | None = None,
        snapshot: str | None = None,
        start: int = 0,
        end: int | None = None,
        since: str | datetime | None = None,
        until: str | datetime | None = None,
        time_since: str | datetime | None = None,
        time_until: str | datetime | None = None,
        limit: int | None = None,
        backwards: bool = False,
        local: bool = False,
        erased: Erased = "fail",
        context: str = "default",
        history: str | None = None,
        timeout: float | None = None,
    ) -> R:
        """Reads existing events: of any of the types, with all of the tags.

        If a type is given as a class, the `data` of its events is an instance of that class.
        `since` and `until` refer to when events were recorded, `time_since` and `time_until` to their `time`.
        With the `history` of an earlier reading, it fails with EV0110 if events were lost since then, as by a restore.
        At an erased event it raises `ErasedError`, unless `erased` is "skip" or "stubs".
        """
        classes: Classes = {}
        request = pb.ReadRequest(
            criteria=items(criteria, types, tags, classes),
            stream=text(stream),
            snapshot=snapshot,
            to=end,
            since=text(since),
            until=text(until),
            time_since=text(time_since),
            time_until=text(time_until),
            limit=limit,
            backwards=backwards,
            erased=erased,
            consistency=pb.CONSISTENCY_LOCAL if local else None,
            context=context,
        )
        return self._begin(Cursor(self._servers, request, start, history, timeout), classes)

    def tail(
        self,
        *,
        types: Types = (),
        tags: Iterable[str] = (),
        criteria: Criteria | None = None,
        stream: str | UUID | None = None,
        start: int = 0,
        end: int | None = None,
        since: str | datetime | None = None,
        limit: int | None = None,
        erased: Erased = "skip",
        context: str = "default",
        history: str | None = None,
        timeout: float | None = None,
    ) -> R:
        """Reads existing events and then new ones. `timeout` is how long no server may answer. See also `read`."""
        classes: Classes = {}
        selection = {"criteria": items(criteria, types, tags, classes), "stream": text(stream), "context": context}
        request = pb.TailRequest(to=end, since=text(since), limit=limit, erased=erased, **selection)
        return self._begin(Cursor(self._servers, request, start, history, timeout), classes)

    def _begin(self, cursor: Cursor, classes: Classes) -> R:
        reading = self._reading(cursor)
        reading._classes = classes
        return reading

    @abstractmethod
    def _reading(self, cursor: Cursor) -> R: ...


class Cursor:
    """The request for the rest of a reading, and the attempts since its last page."""

    def __init__(self, servers: Servers, request: Any, start: int, history: str | None, timeout: float | None):
        setattr(request, "from", start)
        request.history = history or EMPTY_HISTORY
        self.request, self.is_finished = request, False
        self.method = "Tail" if isinstance(request, pb.TailRequest) else "Read"
        self._servers, self._timeout = servers, timeout
        self._attempts: Attempts | None = None
        self._newest_end = 0
        self._page_timeout = ANSWER_TIMEOUT
        #: The CAs and the token of the latest call.
        self.access = Access()

    def begin(self) -> tuple[Server, float | None]:
        """Returns the server and the timeout of the next call."""
        self._attempts = self._attempts or Attempts(self._servers, self._timeout)
        server, self.access = self._attempts.server(), self._attempts.access
        # Pings end at a proxy. A tail has a page every few seconds, so a call that expires without one has failed.
        return server, self._attempts.left(self._page_timeout if self.method == "Tail" else None)

    def advance(self, server: Server, page: Any) -> Any:
        """Continues after a page, and returns it."""
        request, self._attempts, server.was_reached = self.request, None, True
        self._page_timeout = ANSWER_TIMEOUT
        request.history = page.history or request.history
        if request.HasField("limit"):
            request.limit -= len(page.events)
        if self.method == "Read" and request.backwards:
            request.to = page.next
            # A resumed call has a lower `to`, so its marker does not cover what earlier calls returned.
            if page.events:
                self._newest_end = max(self._newest_end, page.events[0].position + 1)
            if page.HasField("marker"):
                page.marker = max(page.marker, self._newest_end)
        else:
            setattr(request, "from", max(getattr(request, "from"), page.next))
        if self.method == "Tail":
            has_all = request.HasField("limit") and request.limit == 0
            self.is_finished = has_all or (request.HasField("to") and page.next >= request.to)
            return page
        # Another server might have a newer snapshot, which includes events that were returned.
        request.ClearField("snapshot")
        self.is_finished = page.HasField("marker")
        return page

    def ended(self, server: Server, failed: grpc.RpcError | None = None) -> float:
        """Returns the pause after a call has ended, or raises the error of the reading."""
        is_expired = failed is not None and failed.code() == grpc.StatusCode.DEADLINE_EXCEEDED
        # The timeout is for waiting, so a call that has delivered pages is renewed.
        if self.is_finished or (is_expired and self._attempts is None):
            return 0
        if is_expired:
            # The page may be large, and the link slow.
            self._page_timeout = min(2 * self._page_timeout, PAGE_TIMEOUT_MAX)
        self._attempts = self._attempts or Attempts(self._servers, self._timeout)
        self._attempts.access = self.access
        return self._attempts.failed(server, failed or server.unanswered("the call ended early", was_sent=True))


class LoadCursor(Cursor):
    """A read that usually has one page, and so begins with a unary call."""

    has_page = False
    #: The read version of the first page, if that is unconfirmed.
    unconfirmed: str | None = None

    def begin(self) -> tuple[Server, float | None]:
        self.method = "Read" if self.has_page else "ReadPage"
        return super().begin()

    def advance(self, server: Server, page: Any) -> Any:
        if not self.has_page:
            self.has_page, self.request.for_decision = True, page.HasField("basis")
            if self.request.for_decision:
                # The rest may come from a node that is behind this read version, and so lacks an erasure.
                self.unconfirmed = self.request.basis = page.basis
        return super().advance(server, page)


@dataclass(frozen=True)
class Snapshot:
    """What was derived from a stream, up to its event with this position and revision."""

    name: str
    data: Any
    position: int
    revision: int


class Progress:
    """How far a reading has come."""

    def __init__(self, history: str):
        #: Identifies the events that the positions refer to. To resume, pass it together with `start`.
        self.history = history
        #: Set at the end: the condition of an append that is based on the read.
        self.marker: int | None = None
        self.next_position: int | None = None
        #: The snapshot that the events follow. It is set before the first event is returned.
        self.snapshot: Snapshot | None = None
        self._classes: Classes = {}
        # Without it, the call after a failure would find the end, as if there were no more events.
        self._error: BaseException | None = None

    def _events_of(self, page: Any) -> Iterator[Event]:
        is_tail, self.history = isinstance(page, pb.TailResponse), page.history or self.history
        if not is_tail and page.HasField("snapshot"):
            found = page.snapshot
            self.snapshot = Snapshot(found.name, data_of(found), found.position, found.revision)
        for stored in page.events:
            yield Event._of(stored, self._classes)
        self.next_position = page.next
        if is_tail or page.HasField("marker"):
            self.marker = page.marker


class Reading(Progress, Iterator[Event]):
    """The events of a read or a tail."""

    def __init__(self, pages: Generator[Any], history: str):
        super().__init__(history)
        self._pages = pages
        self._events: Iterator[Event] = iter(())

    def __next__(self) -> Event:
        if self._error is not None:
            raise self._error
        try:
            while (event := next(self._events, None)) is None:
                self._events = self._events_of(next(self._pages))
        except Exception as error:
            self._error = None if isinstance(error, StopIteration) else error
            raise
        return event

    def close(self) -> None:
        """Ends the reading."""
        self._events = iter(())
        self._pages.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncReading(Progress, AsyncIterator[Event]):
    """The events of a read or a tail. A wait for the next one can be cancelled and repeated."""

    def __init__(self, begin: Callable[[], AsyncGenerator[Any]], history: str):
        super().__init__(history)
        self._begin, self._pages = begin, begin()
        self._events: Iterator[Event] = iter(())

    async def __anext__(self) -> Event:
        if self._error is not None:
            raise self._error
        try:
            while (event := next(self._events, None)) is None:
                self._events = self._events_of(await anext(self._pages))
        except CancelledError:
            self._pages = self._begin()
            raise
        except Exception as error:
            self._error = None if isinstance(error, StopAsyncIteration) else error
            raise
        return event

    async def all(self) -> list[Event]:
        """Returns the remaining events."""
        return [event async for event in self]

    async def close(self) -> None:
        """Ends the reading."""
        self._events = iter(())
        await self._pages.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
