"""What a handler gets, and what it can raise.

If a handler returns, its event is handled. If it raises one of the exceptions below, that becomes of the event; after
any other exception, which is logged, the event is retried. A database's outage counts as `Unavailable`. The hooks of a
replay are retried after any exception.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from copy import deepcopy
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any

from .aggregates import PROCESS_ENDED, AggregateType, evolve
from .event import Event
from .lease import Lease
from .round_trip import check_event
from .timer import Timer
from .typed import AnyEvent, Types

EMITS_WITH_DATABASE = (
    "a handler with a `database` cannot emit events or timers, because the log and the database do not commit "
    "together; emit them from another processor"
)

#: A sequencing policy, a list of which the first that applies counts, or a function that names an event's sequence.
Sequencing = str | list[str] | Callable[[Event], Any]


class SetAside(Exception):
    """Sets the event's sequence aside: a retry will not help."""


class Skip(Exception):
    """Skips the event."""


class Retry(Exception):
    """Retries the event after so many seconds, or else on the processor's schedule. It uses an attempt."""

    def __init__(self, cause: str = "", *, after: float | None = None):
        super().__init__(cause)
        self.after = None if after is None else _seconds("after", after)


class Unavailable(Exception):
    """Waits so many seconds for something that every event needs. The segment stalls, and no attempt is used."""

    def __init__(self, cause: str = "", *, after: float | None = 1.0):
        super().__init__(cause)
        self.after = None if after is None else _seconds("after", after)


class Cancelled(Exception):
    """The node no longer waits for the handler. `interruptible` raises it."""


class Invocation:
    """One call of a handler or a hook: its deadline, its cancellation and its transaction."""

    # These are not fields, so that a delivery can still be compared, copied and pickled as data.
    _lease = Lease()
    _has_ended = False
    #: With a `database`, its connection or SQLAlchemy session. It is committed with the progress, if the call returns.
    transaction: Any = None
    #: The processor: `NAME` for its first version, and `NAME@VERSION` for a later one.
    processor: str = ""

    @property
    def remaining(self) -> float | None:
        """The seconds until the deadline. None for a hook."""
        return self._lease.remaining()

    @property
    def cancelled(self) -> bool:
        """Whether the call should end: its deadline has passed, its segment has moved, or its connection is lost."""
        return self._lease.is_cancelled()

    def extend(self, seconds: float) -> None:
        """Moves the deadline to so many seconds from now, unless it is later already or has passed."""
        self._lease.extend(_seconds("seconds", seconds))

    def wait_cancelled(self, timeout: float | None = None) -> bool:
        """Blocks the thread until the call is cancelled, for at most so many seconds. Returns whether it is."""
        cancelled = threading.Event()
        with self._lease.on_cancel(cancelled.set):
            return cancelled.wait(timeout) or self.cancelled

    @contextmanager
    def interruptible(self) -> Iterator[None]:
        """Interrupts the `await`s in this block when the call is cancelled, and raises `Cancelled`."""
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        is_inside, was_interrupted = True, False

        def interrupt() -> None:
            nonlocal was_interrupted
            was_interrupted = is_inside and task is not None and task.cancel()

        if self.cancelled:
            raise Cancelled(self._lease.reason)
        try:
            with self._lease.on_cancel(lambda: loop.call_soon_threadsafe(interrupt)):
                yield
        except asyncio.CancelledError:
            if not was_interrupted:
                raise
            raise Cancelled(self._lease.reason) from None
        finally:
            is_inside = False
            if was_interrupted and task is not None:
                task.uncancel()

    def __getstate__(self) -> dict[str, Any]:
        hidden = ("_lease", "_has_ended", "transaction")
        return {name: value for name, value in vars(self).items() if name not in hidden}


@dataclass(frozen=True)
class Delivery(Invocation):
    """An event to handle. Segment, mask and epoch are the fence to pass to a database."""

    event: Event
    segment: int
    mask: int
    epoch: int
    lent: bool
    attempt: int
    replaying: bool
    context: Any
    emitted: list[Event] = field(default_factory=list)
    timers: list[Timer] = field(default_factory=list)

    def emit(self, *events: AnyEvent | Timer) -> None:
        """Appends events and sets or cancels timers, exactly once, if the handler returns. The node assigns the ids."""
        if self._has_ended:
            raise RuntimeError("`emit` was called after its handler had ended: wait for the call before you return")
        if self.transaction is not None:
            raise SetAside(EMITS_WITH_DATABASE)
        for given in events:
            event = given._event() if isinstance(given, Timer) else Event.of(given)
            # The answer checks it too, but only a failure here shows the handler's line.
            if event is not None:
                check_event(event.type, event.data)
            if isinstance(given, Timer):
                self.timers.append(given if event is None else replace(given, event=_of_processor(event)))
            elif event is not None:
                self.emitted.append(event)


def _of_processor(event: Event) -> Event:
    """Leaves the default source to the node. It is part of the id, which must be the same in every language."""
    return replace(event, source="") if event.source == Event.source else event


@dataclass(frozen=True, kw_only=True)
class Process[A](Delivery):
    """The delivery to a process manager: a handler with an `aggregate`, which is the durable state of its sequence.

    What it records is stored together with its other events, its timers and its progress; if it fails, none of that is.
    The next event of the sequence sees it, in any worker.
    """

    #: The aggregate of the events in `stream`. Only recorded events change it durably.
    state: A
    #: The stream of the event's sequence. Its name also makes a unique key for a timer.
    stream: str

    def record(self, *events: AnyEvent) -> None:
        """Applies events to the state, and emits them to `stream`, whatever their own subjects are."""
        for given in events:
            event, kind = Event.of(given, subject=self.stream), type(self.state)
            if not AggregateType.of(kind).takes(event.type):
                raise TypeError(f"`record` got a {event.type!r}, which is none of the `types` of {kind.__name__}")
            self.emit(_of_processor(event))

    def emit(self, *events: AnyEvent | Timer) -> None:
        """Emits as `Delivery.emit` does. An event whose subject is `stream` is also applied to the state."""
        for given in events:
            if not isinstance(given, Timer) and (event := Event.of(given)).subject == self.stream:
                # Its data may be part of the state, which `evolve` changes.
                given = deepcopy(event)
                self._evolve(given)
            super().emit(given)

    def end(self) -> None:
        """Ends the process when the handler returns: its timers are cancelled, and the next event has a fresh state."""
        if not self._is_ending():
            self.emit(Event(PROCESS_ENDED, subject=self.stream, source=""))

    def _is_ending(self) -> bool:
        return any(it.type == PROCESS_ENDED and it.subject == self.stream for it in map(Event.of, self.emitted))

    def _evolve(self, event: Event) -> None:
        state: Any = self.state
        declared = AggregateType.of(type(state))
        if declared.takes(event.type):
            # `evolve` gets what a later load will read, so an event that does not fit fails before it is stored.
            vars(self)["state"] = evolve(state, event._read_back(declared.classes))


@dataclass(frozen=True)
class Batch(Invocation):
    """Consecutive events of one segment, to handle all or none. The other fields are those of `Delivery`.

    If the handler fails, the node halves the batch until the event that fails is alone.
    """

    events: list[Event]
    segment: int
    mask: int
    epoch: int
    lent: bool
    attempt: int
    replaying: bool
    context: Any


@dataclass(frozen=True)
class Reset(Invocation):
    """The reset of a processor, as the hooks of its replay receive it."""

    #: The position from which events are handled again.
    start: int
    #: The number of the reset, from 1. It stays the same if a hook is retried.
    generation: int
    #: The fence to pass to a database: a handler from before the reset, which may still run, has a lower epoch.
    epoch: int
    #: The context that was given with the reset, or None.
    context: Any


@dataclass(frozen=True)
class Component:
    """One of several handlers of a processor. Each gets every event of its types once, whatever the others do.

    Its name identifies its progress. The options are those of `Client.work`.
    """

    name: str
    handler: Callable[[Any], Any]
    _: KW_ONLY
    types: Types = ()
    batch: int | None = None
    sequencing: Sequencing | None = None
    aggregate: type | None = None


#: A function of a `Delivery`, of a `Process` or of a `Batch`; or components.
Handler = Callable[[Delivery], Any] | Callable[[Process[Any]], Any] | Callable[[Batch], Any] | list[Component]
#: A function of what a handler gets, which returns a context manager for the handler's call.
Wrap = Callable[[Any], AbstractContextManager[Any] | AbstractAsyncContextManager[Any]]


def _seconds(name: str, value: float) -> float:
    if not isinstance(value, (int, float)) or not value >= 0:
        raise ValueError(f"`{name}` is {value!r}: it must be a number of seconds, and not negative")
    return value
