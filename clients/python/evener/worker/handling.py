"""Calling the worker's functions for a node, and answering it."""

import asyncio
import logging
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from ..calls import timer_change
from ..checkpoint.checkpoints import Checkpoints
from ..checkpoint.driver import Flush
from ..checkpoint.failures import LockConflict, OutcomeUnknown
from ..error import EvenerError
from ..event import Event
from ..lease import Lease
from ..runtime import Runtime
from ..unrun import check_ran
from ..v1 import evener_pb2 as pb
from ..values import from_json, optional
from ..work import (
    EMITS_WITH_DATABASE,
    Batch,
    Cancelled,
    Delivery,
    Invocation,
    Process,
    Reset,
    Retry,
    SetAside,
    Skip,
    Unavailable,
)
from . import cause
from .convoy import when_free
from .django import DjangoConnections
from .handlers import Handlers, Part
from .result import check_result
from .state import Load, load_state
from .wrapping import call_wrapped

log = logging.getLogger("evener")

#: The largest answer that is sent, in bytes. A node may end the stream at a larger request.
ANSWER_BYTES_MAX = (4 << 20) - 16
#: How long a delivery waits for a cancelled handler of its sequence, in seconds.
CANCELLED_WAIT = 1.0
#: The interval at which it checks that, in seconds.
POLL_INTERVAL = 0.01
RETRY_AFTER_MS_MAX = (1 << 32) - 1


@dataclass(eq=False)
class Stream:
    """One call of `Work`."""

    send: Callable[[Any], None]
    #: The name of the processor in the tables of checkpoints.
    processor: str
    #: The address of the node.
    address: str
    #: The numbers of the latest delivery, and of the last one whose `own_state` an erasure has made invalid.
    last_delivery: int = 0
    last_erased: int = 0


class Series(Protocol):
    """Deliveries that are handled one after the other, and answered together."""

    def answered(self, task: Task, answer: Any) -> None:
        """Takes an answer instead of the stream. It may deliver one event that `follows` in the same thread."""

    def end(self) -> None:
        """Sends the answers so far."""


@dataclass(eq=False)
class Task:
    """A delivery or a hook without an answer."""

    stream: Stream
    number: int
    #: What the log calls it.
    name: str
    lease: Lease
    segment: int
    is_hook: bool = False
    #: The hashes of its sequences. A hook has none.
    sequences: frozenset[int] = frozenset()
    component: str = ""
    attempt: int = 0
    #: Whether it has several events that share a transaction. After a failure, the node sends each alone.
    is_shared: bool = False
    #: Whether its commit has taken longer than its handler, which could share a transaction.
    is_commit_bound: bool = False
    has_ended: bool = False
    #: The monotonic time at which it stopped waiting for a thread, the event loop and earlier tasks.
    began: float | None = None
    series: Series | None = None

    def follows(self, other: Task) -> bool:
        """Returns whether it must wait for an earlier task."""
        if self.sequences and other.sequences:
            return self.component == other.component and not self.sequences.isdisjoint(other.sequences)
        return other.lease.reason is not None and (self.is_hook or self.segment == other.segment)


class Handling:
    """The tasks of a worker, from all its connections."""

    def __init__(
        self, handlers: Handlers, runtime: Runtime, load: Load, checkpoints: Checkpoints | None, stop: threading.Event
    ):
        self._handlers, self._runtime, self._load, self._checkpoints = handlers, runtime, load, checkpoints
        self._lock, self._stop = threading.Lock(), stop
        self._tasks: set[Task] = set()
        #: The same tasks by each of their sequences, or by None if they have none.
        self._of_sequence: dict[int | None, list[Task]] = {}
        self._django = DjangoConnections(runtime)

    def deliver(self, stream: Stream, delivery: Any, series: Series | None = None, *, follows: bool = False) -> Task:
        """Starts the handler of an event or a batch."""
        number, position = delivery.delivery, delivery.event.position

        def extend(deadline_ms: int) -> None:
            # A later answer to an earlier event would undo the extension.
            if series is not None:
                series.end()
            stream.send(pb.WorkRequest(extend=pb.Extend(delivery=number, deadline_ms=deadline_ms)))

        name = f"the handler of the {'batch' if delivery.following else 'event'} at position {position}"
        lease = Lease(delivery.deadline_ms, extend)
        task = Task(stream, number, name, lease, delivery.segment, attempt=delivery.attempt)
        task.sequences, task.component = frozenset(delivery.sequence), delivery.component
        task.series = series
        self._start(task, partial(self._handle, task, delivery), follows=follows)
        return task

    def run_hook(self, stream: Stream, hook: Any) -> None:
        """Starts a hook of a replay."""
        name = "the hook after_replay" if hook.after else "the hook before_replay"
        task = Task(stream, hook.number, name, Lease(), hook.segment, is_hook=True)
        function = self._handlers.after_replay if hook.after else self._handlers.before_replay

        async def run() -> None:
            reset = Reset(getattr(hook, "from"), hook.generation, hook.epoch, _context(hook))
            await self._invoke(task, function, [reset], hook)

        self._start(task, run)

    def claim(self, stream: Stream, claim: Any) -> None:
        """Starts to read or change the tables of checkpoints."""

        async def run() -> None:
            assert self._checkpoints is not None, "a node asks only a worker that has offered a checkpoint"
            for tables in await self._checkpoints.claim(stream.processor, claim):
                stream.send(pb.WorkRequest(tables=tables))

        self._runtime.spawn(run)

    def name_sequences(self, stream: Stream, asked: Any) -> None:
        """Starts to name the sequences of events."""

        async def run() -> None:
            try:
                part = self._handlers.part(asked.component)
                async with self._django:
                    names = pb.SequenceNames(names=[await self._sequence_of(part, stored) for stored in asked.events])
            except BaseException as error:
                log.exception("the function %s failed to name the sequence of an event", asked.function)
                names = pb.SequenceNames(error=cause.with_trace(error))
            names.number = asked.number
            stream.send(pb.WorkRequest(names=names))

        self._runtime.spawn(run)

    def cancel(self, stream: Stream, number: int | None, reason: str) -> None:
        """Cancels one task of a stream, or all."""
        with self._lock:
            tasks = [task for task in self._tasks if task.stream is stream and number in (None, task.number)]
        for task in tasks:
            task.lease.cancel(reason)

    def check_deadlines(self) -> None:
        """Cancels the tasks that are overdue, even if their node does not."""
        with self._lock:
            tasks = list(self._tasks)
        for task in tasks:
            task.lease.is_cancelled()

    def is_busy(self) -> bool:
        """Returns whether a node still waits for a task."""
        with self._lock:
            tasks = list(self._tasks)
        return any(not task.lease.is_cancelled() for task in tasks)

    def _start(self, task: Task, run: Callable[[], Awaitable[Delivery | None]], *, follows: bool = False) -> None:
        with self._lock:
            others: Iterable[Task] = self._tasks
            if task.sequences:
                others = [other for key in (*task.sequences, None) for other in self._of_sequence.get(key, ())]
            earlier = [other for other in others if task.follows(other)]
            self._tasks.add(task)
            for key in task.sequences or (None,):
                self._of_sequence.setdefault(key, []).append(task)
        start = self._runtime.follow if follows else self._runtime.spawn
        start(partial(self._answer, task, earlier, run))

    async def _answer(self, task: Task, earlier: list[Task], run: Callable[[], Awaitable[Delivery | None]]) -> None:
        answer = pb.Answer(verdict=pb.Answer.VERDICT_RETRY, cause="the handler failed")
        try:
            await self._wait_for(task, earlier)
            task.began = time.monotonic()
            async with self._django:
                delivery = await run()
            answer = _handled(delivery)
            answer.commit_bound = task.is_commit_bound
        # Even after `sys.exit` in a handler the node waits for an answer.
        except BaseException as error:
            is_shutdown = await self._is_shutdown(error)
            answer = _failed(task, Unavailable("the worker's program is ending", after=None) if is_shutdown else error)
            if self._runtime.is_async and isinstance(error, (KeyboardInterrupt, SystemExit)):
                raise
        finally:
            # The answer may bring the next event of the sequence at once.
            with when_free(self._lock):
                self._tasks.remove(task)
                for key in task.sequences or (None,):
                    self._of_sequence[key].remove(task)
                    if not self._of_sequence[key]:
                        del self._of_sequence[key]
            task.has_ended, answer.delivery = True, task.number
            if task.series is None:
                task.stream.send(pb.WorkRequest(answer=answer))
            else:
                task.series.answered(task, answer)

    async def _is_shutdown(self, error: BaseException) -> bool:
        """Returns whether the end of the event loop has interrupted a handler, so that its event is not at fault."""
        if self._runtime.is_async and isinstance(error, asyncio.CancelledError):
            # `asyncio.run` cancels all tasks at once, and that of `work` may be the next to run.
            await self._runtime.sleep(POLL_INTERVAL)
            return self._stop.is_set()
        return self._runtime.is_async and isinstance(error, KeyboardInterrupt)

    async def _wait_for(self, task: Task, earlier: list[Task]) -> None:
        limit: float | None = None
        while (earlier := [other for other in earlier if not other.has_ended]) and not task.lease.is_cancelled():
            stuck = next((other for other in earlier if other.lease.is_cancelled()), None)
            if stuck is not None:
                limit = limit or time.monotonic() + task.lease.patience(CANCELLED_WAIT)
                if time.monotonic() >= limit:
                    raise Unavailable(f"{stuck.name} was cancelled, but still runs in this worker", after=None)
            await self._runtime.sleep(POLL_INTERVAL)
        if task.lease.is_cancelled():
            raise Unavailable(f"cancelled before the handler began: {task.lease.reason}", after=None)

    async def _handle(self, task: Task, delivery: Any) -> Delivery | None:
        """Calls the handler, and returns its argument if it could emit."""
        part, stored = self._handlers.part(delivery.component), [delivery.event, *delivery.following]
        if part.batch is None and delivery.following:
            task.is_shared = True
            task.name = f"the transaction of the events at positions {stored[0].position} to {stored[-1].position}"
        # A replayed event would meet the state that followed it.
        if part.aggregate is not None and delivery.replaying:
            return None
        for event in stored:
            self._handlers.check_declared(part, event.event)
        try:
            events = [Event._of(event, part.classes) for event in stored if part.takes(event.event.type)]
        except EvenerError as undecodable:
            raise SetAside(cause.with_trace(undecodable, str(undecodable))) from None
        fence = delivery.segment, delivery.mask, delivery.epoch, delivery.lent
        rest = *fence, delivery.attempt, delivery.replaying, _context(delivery)
        if part.batch is not None or not events:
            await self._invoke(task, part.handler if events else None, [Batch(events, *rest)], delivery)
            return None
        if task.is_shared:
            each = [Delivery(event, *rest[:-1], _context(delivery)) for event in events]
            await self._invoke(task, part.handler, each, delivery)
            return None
        if part.aggregate is None:
            single = Delivery(events[0], *rest)
        else:
            given = optional(delivery, "own_state") if delivery.delivery > task.stream.last_erased else None
            state = await load_state(self._load, part.aggregate, delivery, task.lease, task.stream.address, given)
            single = Process(events[0], *rest, state=state, stream=delivery.own_stream)
        await self._invoke(task, part.handler, [single], delivery)
        return single

    async def _invoke(
        self, task: Task, function: Callable[[Any], Any] | None, arguments: Sequence[Invocation], message: Any
    ) -> None:
        """Calls a function with each argument, in one transaction if the message has something to save."""
        lease, processor = task.lease, task.stream.processor

        def report() -> None:
            log.warning("%s is cancelled: %s", task.name, lease.reason)

        async def handle(argument: Invocation, flush: Flush | None) -> None:
            if function is not None:
                with lease.on_cancel(report):
                    result = await self._runtime.call(function, argument)
                if result is not None:
                    check_result("the hook" if task.is_hook else "the handler", result, argument)
            # A handler that is cancelled may return without having done its work.
            if lease.is_cancelled():
                raise Cancelled(lease.reason)
            if flush is not None:
                await flush()

        async def call(argument: Invocation, transaction: Any, flush: Flush | None) -> None:
            vars(argument).update(_lease=lease, transaction=transaction, processor=processor)
            if self._handlers.wrap is None or function is None or task.is_hook:
                await handle(argument, flush)
            else:
                await call_wrapped(self._handlers.wrap, argument, partial(handle, argument, flush), self._runtime)
            vars(argument).update(_has_ended=True)
            if transaction is not None and isinstance(argument, Delivery) and (argument.emitted or argument.timers):
                raise SetAside(EMITS_WITH_DATABASE)

        if self._checkpoints is not None and message.HasField("save"):
            calls = [partial(call, argument) for argument in arguments]
            is_slow = await self._checkpoints.transact(processor, message.save, lease, calls, task.is_shared)
            task.is_commit_bound = is_slow and self._handlers.could_share and isinstance(arguments[0], Delivery)
        else:
            for argument in arguments:
                await call(argument, None, None)

    async def _sequence_of(self, part: Part, stored: Any) -> str:
        assert part.function is not None, "a node asks only for a function that was offered"
        if not part.takes(stored.event.type):
            return ""
        try:
            event = Event._of(stored, part.classes)
        except EvenerError:
            # Its delivery sets it aside. An error here would stall all sequences.
            return ""
        name = await self._runtime.call(part.function, event)
        check_ran("`sequencing`", name)
        return "" if name is None else cause.cut(str(name))


def _context(message: Any) -> Any:
    return from_json(message.context.encode()) if message.HasField("context") else None


def _handled(delivery: Delivery | None) -> Any:
    answer = pb.Answer(verdict=pb.Answer.VERDICT_HANDLED)
    if delivery is None or not (delivery.emitted or delivery.timers):
        return answer
    answer.emit.extend(Event.of(event)._message() for event in delivery.emitted)
    if delivery.timers:
        answer.verdict = pb.Answer.VERDICT_HANDLED_WITH_TIMERS
        answer.timers.extend(map(timer_change, delivery.timers))
    # The number of the delivery is still to be added.
    if (size := answer.ByteSize() + 11) > ANSWER_BYTES_MAX:
        why = f"the handler emitted {size} bytes of events, which is more than a node accepts"
        log.error("%s; its attempt fails", why)
        raise Retry(why)
    return answer


def _failed(task: Task, error: BaseException) -> Any:
    verdicts = pb.Answer
    if isinstance(error, LockConflict):
        return pb.Answer(verdict=verdicts.VERDICT_RETRY, conflict=True, cause=cause.cut(str(error)))
    if isinstance(error, OutcomeUnknown):
        verdict = verdicts.VERDICT_UNKNOWN
    elif isinstance(error, Unavailable):
        verdict = verdicts.VERDICT_UNABLE
    elif task.lease.reason is not None:
        return pb.Answer(verdict=verdicts.VERDICT_RETRY, cause=cause.cut(f"cancelled: {task.lease.reason}"))
    elif isinstance(error, Retry):
        verdict = verdicts.VERDICT_RETRY
    elif isinstance(error, (SetAside, Skip)) and not task.is_hook:
        verdict = verdicts.VERDICT_SET_ASIDE if isinstance(error, SetAside) else verdicts.VERDICT_SKIP
    else:
        if task.is_shared:
            log.warning("%s failed, so each is repeated alone: %r", task.name, error)
        elif task.is_hook:
            log.error("%s failed, and is retried", task.name, exc_info=error)
        else:
            # Only the node knows whether another attempt follows.
            log.error("%s failed in attempt %d", task.name, task.attempt, exc_info=error)
        return pb.Answer(verdict=verdicts.VERDICT_RETRY, cause=cause.with_trace(error))
    answer = pb.Answer(verdict=verdicts.VERDICT_RETRY if task.is_hook else verdict, cause=cause.cut(str(error)))
    if isinstance(error, (Retry, Unavailable)) and error.after is not None:
        answer.retry_after_ms = round(min(error.after * 1000, RETRY_AFTER_MS_MAX))
    return answer
