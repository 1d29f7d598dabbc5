"""Appending, reading and following events."""

import os
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Self
from uuid import UUID

from . import calls, http, listing
from .aggregates import Loaded
from .api import Admin, Processor
from .calls import Appended, Criteria
from .caught_up import CAUGHT_UP_TIMEOUT, CaughtUpWait
from .checkpoint.database import Database
from .decision import DECISION_ATTEMPTS_MAX, Decided, Decision
from .error import ErasedError, EvenerError
from .event import Event
from .fold import SNAPSHOT_TIMEOUT, Fold
from .handled import HANDLED_TIMEOUT, HandledWait
from .listing import ListedStream, ListedType, Listing
from .reading import Cursor, Erased, Reader, Reading
from .runtime import Threads
from .servers import Attempts, Servers, answer_timeout
from .transport.blocking import run
from .transport.status import Failure
from .typed import Types
from .work import Handler, Reset, Sequencing, Wrap
from .worker.capacity import Capacity
from .worker.declaration import Declaration
from .worker.handlers import Handlers
from .worker.handling import POLL_INTERVAL
from .worker.supervisor import Running, Worker


class Client(Reader[Reading]):
    """A client of the nodes at these addresses, as `127.0.0.1:4750`. A call uses the first one that answers.

    An argument may list several addresses with commas. The default is EVENER_SERVER.

    For `https://` addresses, `ca` is the path or the bytes of the cluster's CA, and `token` an access token. The
    defaults are EVENER_CA, and EVENER_TOKEN or the file EVENER_TOKEN_FILE. A token is never sent in plaintext. A CA
    file and a `token_file` are read again while the client runs, so they can be replaced.

    `timeout` is how long a call may take with all its attempts, in seconds, unless the call has its own.
    """

    def __init__(
        self,
        *servers: str,
        ca: str | os.PathLike[str] | bytes | None = None,
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        timeout: float | None = None,
    ):
        self._servers = Servers(servers, ca, token, token_file, timeout)
        self._running = Running()
        #: The operator verbs.
        self.admin = Admin(partial(http.send, self._servers))

    def append(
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
        """Appends events, and sets or cancels the `Timer`s among them: all or none.

        `unless={"types": […], "tags": […]}` refuses them if such an event exists at or after `marker`, which a read
        returns. `expect={"order-7": 3}` refuses them unless the stream is at this revision; None: it has no event.
        `tracking=("orders", 7)` records a position of a source, and refuses them unless the recorded one is less.

        Timers without events are identified by the UUID `request_id`, by default a new one: a repetition has no effect.
        """
        # Repeating it with the same ids stores the events once.
        return self._call(calls.append(events, unless, marker, expect, tracking, context, request_id), timeout)

    def decide[State = list[Event]](
        self,
        decide: Callable[[State], Decided],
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
        """Calls a function with the events of a stream, or those that match, and appends the events that it returns.

        If others have appended such events meanwhile, it reads them and calls the function again. With `aggregate`, the
        function gets that state instead of the events. `erased` is the option of `read`.

        The function may return `Timer`s among its events, or alone.

        The function sees every append that was acknowledged before this call. `pure` declares that it has no side
        effects, which saves a round in a cluster: its first call may get a stale state, and is then repeated.

        If a decision with the same `idempotency_key` is stored, its result is returned with `already_stored`, and the
        function is not called. A refusal or an empty decision stores nothing, so its repetition is decided again.
        A key needs a `fingerprint`, any text that stands for the request's content: with another, it fails with EV0211.
        """
        fold = Fold(aggregate, stream, types, tags, criteria, erased, context)
        decision = Decision(fold, attempts, idempotency_key, fingerprint, is_pure=pure)
        while True:
            try:
                self._update(fold)
            except ErasedError:
                if decision.lookup and (first := self._call(decision.lookup, None)):
                    return first
                raise
            if decision.lookup and (first := self._call(decision.lookup, None)):
                return first
            if decision.is_due():
                with decision.attempt():
                    decision.decided(decide(fold.copy()))
            if decision.needs_read():
                continue
            call = decision.outcome()
            try:
                appended = decision.unchanged() if call is None else self._call(call, None)
            except EvenerError as error:
                if error.is_conflict and decision.lookup and (first := self._call(decision.lookup, None)):
                    return first
                time.sleep(decision.failed(error))
            else:
                self._save_snapshot(fold)
                return appended

    def load[A](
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
        return self._load(Fold(aggregate, stream, types, tags, criteria, erased, context))

    def save_snapshot(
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
        return self._call(calls.save_snapshot(stream, name, data, position, context), timeout)

    def head(self, *, context: str = "default", timeout: float | None = None) -> int:
        """Returns the position of the next event."""
        return self._call(calls.head(context), timeout)

    def tracked(self, source: str, *, context: str = "default", timeout: float | None = None) -> int | None:
        """Returns the last position that appends have recorded for a source with `tracking`."""
        return self._call(calls.tracked(source, context), timeout)

    def streams(
        self, *, prefix: str = "", after: str | None = None, context: str = "default", timeout: float | None = None
    ) -> Iterator[ListedStream]:
        """Lists the streams that begin with `prefix` and follow `after`, in the order of their UTF-8 bytes.

        It fetches a page at a time, as they are needed. `timeout` applies to each.
        """
        return self._list(listing.streams(prefix, after, context), timeout)

    def types(
        self, *, prefix: str = "", after: str | None = None, context: str = "default", timeout: float | None = None
    ) -> Iterator[ListedType]:
        """Lists event types with their counts, as `streams` lists streams."""
        return self._list(listing.types(prefix, after, context), timeout)

    def handled(
        self, processor: str, appended: Appended, *, context: str = "default", timeout: float = HANDLED_TIMEOUT
    ) -> None:
        """Waits until a processor has handled the events of an append to `context`.

        It fails with EV0312 and the cause if one of them is set aside or skipped, and with EV0606 at the timeout.
        """
        wait = HandledWait(processor, appended, context, timeout)
        while not wait.is_handled:
            with wait.attempt() as (call, left):
                self._call(call, left)

    def caught_up(
        self, processor: str, *, position: int | None = None, timeout: float = CAUGHT_UP_TIMEOUT
    ) -> Processor:
        """Waits until a processor has handled or skipped the events before `position`: by default all so far.

        It waits for retries. It fails with EV0608 if a sequence is dead, and with EV0606 at the timeout.
        """
        wait = CaughtUpWait(position, timeout)
        while True:
            reply = self.admin.wait_caught_up(processor, **wait.options())
            if wait.is_done(reply):
                return reply["processor"]

    def work(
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
        stop: threading.Event | None = None,
        before_replay: Callable[[Reset], Any] | None = None,
        after_replay: Callable[[Reset], Any] | None = None,
        wrap: Wrap | None = None,
    ) -> None:
        """Handles the events of a processor, until `stop` is set, or SIGTERM or SIGINT arrives. See `evener.work`.

        `create` declares the processor with options of `admin.processor_create`, and the nodes report any difference.
        A missing processor is created, unless `create` is False.

        With `types`, the handler gets only these events, decoded if the types are classes. With `batch`, it gets a
        `Batch` of up to so many events instead of a `Delivery`. With `database`, both have a `transaction`, in which
        each event takes effect exactly once. A list of `Component`s may take the place of the handler.

        Without `batch`, each event has its own transaction. With `share_transactions`, waiting events of a segment
        share one, and a failure repeats the calls for the others. `transaction_per_event` overrides it.

        With `aggregate`, the handler is a process manager: it gets a `Process`, a delivery with the durable `state` of
        its sequence. It is not called in a replay, and excludes `batch` and `database`.

        The worker is connected to all servers, and makes up to `slots` calls at a time: by default 16, or 16 times
        `concurrency`. `credits` limits the calls for each server, and `concurrency` those of one segment. Calls of
        different sequences overlap, but with `credits` or declared `segments`, `concurrency` is 1 by default.
        `rate_limit` is the most calls a second of all workers together, with retries.

        Each call has a thread, and each call of an `async` function also has an event loop. The status shows the worker
        under the name `worker`: by default EVENER_WORKER, else HOST:PID. The status and the timeline also show
        `release`, a label such as the program's version or commit: by default EVENER_RELEASE.

        After a reset, `before_replay` runs before any event is handled, and `after_replay` when the replay has ended.
        Each runs at least once, in one of the connected workers, and is retried if it raises an exception.

        `wrap` gets the argument of each call of a handler, and returns a context manager that surrounds the call inside
        its transaction. It sees the handler's exception, and cannot suppress it.
        """
        handlers = Handlers(handler, types, batch, sequencing, aggregate, before_replay, after_replay, wrap)
        handlers.choose_transactions(shared=share_transactions, per_event=transaction_per_event)
        declaration = Declaration(self.admin, processor, create, handlers)
        capacity = Capacity(slots, credits, concurrency, rate_limit)
        working = Worker(
            self._servers, declaration, handlers, Threads(), self._load, database, worker, release, capacity, stop
        )
        working.run(self._running)

    def is_healthy(self) -> bool:
        """Returns whether this client runs workers, and each is connected to a node that has accepted it.

        A worker that is stopping is not healthy. The check makes no request, and any thread may call it.
        """
        return self._running.is_healthy()

    def close(self) -> None:
        """Ends `work` in order if it still runs, and closes the connections."""
        try:
            while self._running.stop():
                time.sleep(POLL_INTERVAL)
        finally:
            self._servers.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _load(self, fold: Fold) -> Loaded[Any]:
        if not fold.take_given(self._servers):
            self._update(fold)
        self._save_snapshot(fold)
        return fold.loaded()

    def _update(self, fold: Fold) -> None:
        while True:
            cursor = fold.cursor(self._servers)
            try:
                if fold.update(list(self._pages(cursor)), cursor):
                    return
            except Exception as error:
                if not fold.start_over(error, cursor):
                    raise

    def _save_snapshot(self, fold: Fold) -> None:
        if (call := fold.snapshot()) is not None:
            try:
                self._call(call, SNAPSHOT_TIMEOUT)
            except (EvenerError, Failure) as error:
                fold.not_saved(error)

    def _list[Entry](self, pages: Listing[Entry], timeout: float | None) -> Iterator[Entry]:
        while pages.call is not None:
            yield from self._call(pages.call, timeout)

    def _reading(self, cursor: Cursor) -> Reading:
        return Reading(self._pages(cursor), cursor.request.history)

    def _pages(self, cursor: Cursor) -> Generator[Any]:
        """Yields the pages of a read. It begins when the first one is wanted, at the first server that answers."""
        while not cursor.is_finished:
            server, timeout = cursor.begin()
            channel, metadata = self._servers.channels.to(server, cursor.access)
            try:
                if cursor.method == "ReadPage":
                    yield cursor.advance(server, run(channel.call(cursor.method, cursor.request, metadata, timeout)))
                    continue
                with channel.stream(cursor.method, cursor.request, metadata, timeout) as call:
                    while (page := run(call.next())) is not None:
                        yield cursor.advance(server, page)
                pause = cursor.ended(server)
            except Failure as failed:
                pause = cursor.ended(server, failed)
            time.sleep(pause)

    def _call[T](self, call: calls.Call[T], timeout: float | None) -> T:
        attempts, limit = Attempts(self._servers, timeout), answer_timeout(call.request)
        while True:
            server = attempts.server()
            channel, metadata = self._servers.channels.to(server, attempts.access)
            try:
                answer = run(channel.call(call.method, call.request, metadata, attempts.left(limit)))
                server.was_reached = True
                return call.result(answer)
            except Failure as failed:
                time.sleep(attempts.failed(server, failed))
