"""The client for asyncio."""

import asyncio
import logging
import os
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, Self
from uuid import UUID

from . import calls, http, listing
from .aggregates import Loaded
from .api import AsyncAdmin, Processor
from .calls import Appended, Criteria
from .caught_up import CAUGHT_UP_TIMEOUT, CaughtUpWait
from .checkpoint.database import Database
from .client import Client
from .decision import DECISION_ATTEMPTS_MAX, Decided, Decision
from .error import ErasedError, EvenerError
from .event import Event
from .fold import SNAPSHOT_TIMEOUT, Fold
from .handled import HANDLED_TIMEOUT, HandledWait
from .listing import ListedStream, ListedType, Listing
from .reading import AsyncReading, Cursor, Erased, Reader
from .runtime import Loop, resolved
from .servers import Attempts, Channels, answer_timeout
from .transport.aio import AsyncChannel
from .transport.status import Failure
from .typed import Types
from .work import Handler, Reset, Sequencing, Wrap
from .worker.capacity import Capacity
from .worker.declaration import Declaration
from .worker.handlers import Handlers
from .worker.handling import POLL_INTERVAL
from .worker.supervisor import Running, Worker

log = logging.getLogger("evener")


class AsyncClient(Reader[AsyncReading]):
    """`Client` for one event loop. It has the same arguments and methods."""

    def __init__(
        self,
        *servers: str,
        ca: str | os.PathLike[str] | bytes | None = None,
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        timeout: float | None = None,
    ):
        self._blocking = Client(*servers, ca=ca, token=token, token_file=token_file, timeout=timeout)
        self._servers = self._blocking._servers
        self._running = Running()
        self._channels = Channels(AsyncChannel)
        #: The operator verbs.
        self.admin = AsyncAdmin(lambda *verb: asyncio.to_thread(http.send, self._servers, *verb))

    async def append(
        self,
        events: calls.Changes,
        *,
        unless: Criteria | None = None,
        marker: int | None = None,
        expect: calls.Revisions | None = None,
        tracking: tuple[str, int] | None = None,
        request_id: str | UUID | None = None,
        context: str = "default",
        timeout: float | None = None,
    ) -> Appended:
        """Appends events, and sets or cancels timers: all or none. See `Client.append`."""
        return await self._call(calls.append(events, unless, marker, expect, tracking, context, request_id), timeout)

    async def decide[State = list[Event]](
        self,
        decide: Callable[[State], Decided | Awaitable[Decided]],
        *,
        aggregate: type[State] | None = None,
        stream: str | UUID | None = None,
        types: Types = (),
        tags: Iterable[str] = (),
        criteria: Criteria | None = None,
        erased: Erased = "fail",
        context: str = "default",
        attempts: int = DECISION_ATTEMPTS_MAX,
        idempotency_key: str | UUID | None = None,
        fingerprint: str | None = None,
        pure: bool = False,
    ) -> Appended:
        """Reads, decides and appends, and repeats that after a conflict. See `Client.decide`."""
        fold = Fold(aggregate, stream, types, tags, criteria, erased, context)
        decision = Decision(fold, attempts, idempotency_key, fingerprint, is_pure=pure)
        while True:
            try:
                await self._update(fold)
            except ErasedError:
                if decision.lookup and (first := await self._call(decision.lookup, None)):
                    return first
                raise
            if decision.lookup and (first := await self._call(decision.lookup, None)):
                return first
            if decision.is_due():
                with decision.attempt():
                    decision.decided(await resolved(decide(fold.copy())))
            if decision.needs_read():
                continue
            call = decision.outcome()
            try:
                appended = decision.unchanged() if call is None else await self._call(call, None)
            except EvenerError as error:
                if error.is_conflict and decision.lookup and (first := await self._call(decision.lookup, None)):
                    return first
                await asyncio.sleep(decision.failed(error))
            else:
                await self._save_snapshot(fold)
                return appended

    async def load[A](
        self,
        aggregate: type[A],
        *,
        stream: str | UUID | None = None,
        types: Types = (),
        tags: Iterable[str] = (),
        criteria: Criteria | None = None,
        erased: Erased = "fail",
        context: str = "default",
    ) -> Loaded[A]:
        """Derives an `@aggregate` from the events of a stream, or from those that match."""
        return await self._load(Fold(aggregate, stream, types, tags, criteria, erased, context))

    async def save_snapshot(
        self,
        stream: str | UUID,
        name: str,
        data: object,
        *,
        position: int,
        context: str = "default",
        timeout: float | None = None,
    ) -> int:
        """Saves what was derived from a stream up to its event at `position`, and returns that event's revision."""
        return await self._call(calls.save_snapshot(stream, name, data, position, context), timeout)

    async def head(self, *, context: str = "default", timeout: float | None = None) -> int:
        """Returns the position of the next event."""
        return await self._call(calls.head(context), timeout)

    async def tracked(self, source: str, *, context: str = "default", timeout: float | None = None) -> int | None:
        """Returns the last position that appends have recorded for a source with `tracking`."""
        return await self._call(calls.tracked(source, context), timeout)

    def streams(
        self, *, prefix: str = "", after: str | None = None, context: str = "default", timeout: float | None = None
    ) -> AsyncIterator[ListedStream]:
        """Lists streams with their revisions. See `Client.streams`."""
        return self._list(listing.streams(prefix, after, context), timeout)

    def types(
        self, *, prefix: str = "", after: str | None = None, context: str = "default", timeout: float | None = None
    ) -> AsyncIterator[ListedType]:
        """Lists event types with their counts. See `Client.streams`."""
        return self._list(listing.types(prefix, after, context), timeout)

    async def handled(
        self, processor: str, appended: Appended, *, context: str = "default", timeout: float = HANDLED_TIMEOUT
    ) -> None:
        """Waits until a processor has handled the events of an append. See `Client.handled`."""
        wait = HandledWait(processor, appended, context, timeout)
        while not wait.is_handled:
            with wait.attempt() as (call, left):
                await self._call(call, left)

    async def caught_up(
        self, processor: str, *, position: int | None = None, timeout: float = CAUGHT_UP_TIMEOUT
    ) -> Processor:
        """Waits until a processor has handled or skipped the events before `position`: by default all so far.

        It waits for retries. It fails with EV0608 if a sequence is dead, and with EV0606 at the timeout.
        """
        wait = CaughtUpWait(position, timeout)
        while True:
            reply = await self.admin.wait_caught_up(processor, **wait.options())
            if wait.is_done(reply):
                return reply["processor"]

    async def work(
        self,
        processor: str,
        handler: Handler,
        *,
        create: Mapping[str, Any] | bool = True,
        types: Types = (),
        aggregate: type | None = None,
        batch: int | None = None,
        sequencing: Sequencing | None = None,
        database: Database | None = None,
        share_transactions: bool = False,
        transaction_per_event: bool = False,
        slots: int | None = None,
        credits: int | None = None,
        concurrency: int | None = None,
        rate_limit: int | None = None,
        worker: str | None = None,
        release: str | None = None,
        before_replay: Callable[[Reset], Any] | None = None,
        after_replay: Callable[[Reset], Any] | None = None,
        wrap: Wrap | None = None,
    ) -> None:
        """Handles the events of a processor on this event loop. See `Client.work`.

        It also ends when its task is cancelled, and then waits for the handlers that are running. An error that ends it
        is both logged and raised, because a server may await the task only at shutdown.
        """
        try:
            handlers = Handlers(handler, types, batch, sequencing, aggregate, before_replay, after_replay, wrap)
            handlers.choose_transactions(shared=share_transactions, per_event=transaction_per_event)
            declaration = Declaration(self._blocking.admin, processor, create, handlers)
            capacity = Capacity(slots, credits, concurrency, rate_limit)
            working = Worker(
                self._servers, declaration, handlers, Loop(), self._load, database, worker, release, capacity
            )
            await working.run_async(self._running)
        except Exception as error:
            log.error("the worker of %s has ended: %s", processor, error)
            raise

    def is_healthy(self) -> bool:
        """Returns whether this client runs workers, and all are connected. See `Client.is_healthy`."""
        return self._running.is_healthy()

    async def close(self) -> None:
        """Ends `work` in order if it still runs, and closes the connections."""
        try:
            while self._running.stop():
                await asyncio.sleep(POLL_INTERVAL)
        finally:
            self._blocking.close()
            self._channels.close()
            # The loop closes the sockets, and ends an attempt to connect, in its next round.
            await asyncio.sleep(0)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _load(self, fold: Fold) -> Loaded[Any]:
        if not fold.take_given(self._servers):
            await self._update(fold)
        await self._save_snapshot(fold)
        return fold.loaded()

    async def _update(self, fold: Fold) -> None:
        while True:
            cursor = fold.cursor(self._servers)
            try:
                if fold.update([page async for page in self._pages(cursor)], cursor):
                    return
            except Exception as error:
                if not fold.start_over(error, cursor):
                    raise

    async def _save_snapshot(self, fold: Fold) -> None:
        if (call := fold.snapshot()) is not None:
            try:
                await self._call(call, SNAPSHOT_TIMEOUT)
            except (EvenerError, Failure) as error:
                fold.not_saved(error)

    async def _list[Entry](self, pages: Listing[Entry], timeout: float | None) -> AsyncIterator[Entry]:
        while pages.call is not None:
            for entry in await self._call(pages.call, timeout):
                yield entry

    def _reading(self, cursor: Cursor) -> AsyncReading:
        return AsyncReading(partial(self._pages, cursor), cursor.request.history)

    async def _pages(self, cursor: Cursor) -> AsyncGenerator[Any]:
        while not cursor.is_finished:
            server, timeout = cursor.begin()
            channel, metadata = self._channels.to(server, cursor.access)
            try:
                if cursor.method == "ReadPage":
                    yield cursor.advance(server, await channel.call(cursor.method, cursor.request, metadata, timeout))
                    continue
                with channel.stream(cursor.method, cursor.request, metadata, timeout) as call:
                    while (page := await call.next()) is not None:
                        yield cursor.advance(server, page)
                pause = cursor.ended(server)
            except Failure as failed:
                pause = cursor.ended(server, failed)
            await asyncio.sleep(pause)

    async def _call[T](self, call: calls.Call[T], timeout: float | None) -> T:
        attempts, limit = Attempts(self._servers, timeout), answer_timeout(call.request)
        while True:
            server = attempts.server()
            channel, metadata = self._channels.to(server, attempts.access)
            try:
                answer = await channel.call(call.method, call.request, metadata, attempts.left(limit))
                server.was_reached = True
                return call.result(answer)
            except Failure as failed:
                await asyncio.sleep(attempts.failed(server, failed))
