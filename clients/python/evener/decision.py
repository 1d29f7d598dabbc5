"""A decision: reading, deciding, and appending on the condition that no such event was added.

For a pure function, the first read may be stale, because the append confirms it. Any other outcome is kept until a read
has confirmed it.

An idempotency key is looked up after each read: if the read has the events of the first request, so does the lookup.
"""

import random
import traceback
from asyncio import CancelledError
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import pairwise
from types import GeneratorType
from typing import Any
from uuid import UUID

from . import calls
from .error import EvenerError
from .event import Event, NewIds
from .fold import Fold
from .once import warn_once
from .timer import Timer
from .unrun import check_ran
from .v1 import evener_pb2 as pb
from .values import text

#: How often a decision is made if others append first.
DECISION_ATTEMPTS_MAX = 32
#: The codes of a condition and of an expected revision that do not hold, and of an outdated read version.
CONFLICTS = ("EV0200", "EV0201", "EV0210")
#: The codes of events that a node does not accept.
INVALID_EVENTS = ("EV0102", "EV0105", "EV0106", "EV0205")

#: What a decision appends.
Decided = calls.Changes | None


class Decision:
    """The attempts at one decision."""

    def __init__(
        self,
        fold: Fold,
        attempts: int,
        key: str | UUID | None = None,
        fingerprint: str | None = None,
        *,
        is_pure: bool = False,
    ):
        self._fold, self._attempts, self._failures = fold, attempts, 0
        # A stale state could use up the only attempt.
        fold.allows_stale = is_pure and attempts > 1
        self._outcome: calls.Call[calls.Appended] | BaseException | None = None
        self._has_outcome = self._confirms = False
        #: With an idempotency key, the call that returns the result of the first request, if that is stored.
        self.lookup: calls.Call[calls.Appended | None] | None = None
        self._keyed: Any = None
        if fingerprint is not None and not isinstance(fingerprint, str):
            raise TypeError(f"`fingerprint` is a {type(fingerprint).__name__}: pass a string, such as JSON or a hash")
        if key is not None:
            if not isinstance(key, (str, UUID)):
                raise TypeError(f"`idempotency_key` is {key!r}: it must be a string or a UUID")
            if fingerprint is None:
                raise TypeError(
                    "`idempotency_key` needs a `fingerprint`, so that the key cannot be reused for another request: "
                    "pass the request's content as a string, such as JSON or a hash"
                )
            on = [tag for item in fold.criteria for tag in item["tags"]] if fold.stream is None else [fold.stream]
            request = pb.FindDecisionRequest(context=fold.context, key=text(key), on=on, fingerprint=fingerprint)
            self.lookup = calls.Call("FindDecision", request, self._found)

    def is_due(self) -> bool:
        """Returns whether the function has to be called."""
        return self._fold.has_changed or not self._has_outcome

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Surrounds the call of the function and `decided`, and keeps an exception that needs confirmation."""
        self._new, self._has_outcome, self._confirms = NewIds(), True, False
        try:
            with self._new:
                yield
        except BaseException as error:
            if self._fold.unconfirmed is None or _is_interruption(error):
                raise
            self._outcome = error

    def decided(self, decided: Decided) -> None:
        """Takes the result of the function."""
        self._outcome = call = self._append(decided)
        if call is not None and self._keyed is not None:
            self._add_key(call)
        if self._fold.unconfirmed is None or call is None or call.method != "Append":
            return
        # A node answers a repeated append without checking its condition, so only new ids confirm the state.
        if all(event.id in self._new.ids for event in call.request.events):
            self._confirms, call.request.basis = True, self._fold.unconfirmed

    def needs_read(self) -> bool:
        """Returns whether a read has to confirm the outcome."""
        return self._fold.unconfirmed is not None and not self._confirms

    def outcome(self) -> calls.Call[calls.Appended] | None:
        """Returns the append, if there is one, or raises the exception of the attempt."""
        if isinstance(self._outcome, BaseException):
            raise self._outcome
        return self._outcome

    def unchanged(self) -> calls.Appended:
        """Returns the result of a decision without events."""
        return calls.Appended(self._fold.marker, self._fold.marker, False)

    def failed(self, error: EvenerError) -> float:
        """Returns the pause before the next read, or raises the error. It is random, so that rivals take turns."""
        if self._confirms and error.code in INVALID_EVENTS and not error._follows_unknown:
            self._outcome, self._confirms = error, False
            return 0
        self._failures, self._has_outcome = self._failures + 1, False
        if error.code not in CONFLICTS or self._failures >= self._attempts:
            raise error
        return random.uniform(0, 0.002 * (1 << min(self._failures, 8)))

    def _found(self, answer: Any) -> calls.Appended | None:
        self._keyed = answer
        return calls.Appended(answer.decided.first, answer.decided.next, True) if answer.HasField("decided") else None

    def _add_key(self, call: calls.Call[calls.Appended]) -> None:
        append = call.request
        if call.method == "AppendWithTimers":
            append, call.request.request_id = call.request.append, self._keyed.request_id
        for event in append.events:
            event.tags.extend(self._keyed.tags)
        append.conditions.append(self._keyed.condition)

    def _append(self, decided: Decided) -> calls.Call[calls.Appended] | None:
        """Returns the conditional append; None if there are neither events nor timers."""
        fold = self._fold
        # A generator runs when its events are listed.
        if not isinstance(decided, GeneratorType):
            check_ran("the decision's function", decided, awaits="await it, and decide with `AsyncClient`")
        events, timers = calls.listed(decided or ())
        if not events and not timers:
            return None
        if not events and self._keyed is not None:
            timers.insert(0, Timer.cancel(self._keyed.fingerprint_timer))
        if fold.stream is None:
            fold.tags.check(events)
            return calls.append([*events, *timers], fold.criteria, fold.marker, None, None, fold.context)
        events = [_in_stream(event, fold.stream) for event in events]
        timers = [replace(it, event=_in_stream(event, fold.stream)) if (event := it._event()) else it for it in timers]
        if events and all(str(event.subject) != fold.stream for event in events):
            warn_once(
                ("decide", events[0].type),
                f"a decision on the stream {fold.stream!r} appends to {str(events[0].subject)!r} only, so the same "
                "decision would not see its events",
            )
        return calls.append([*events, *timers], None, None, {fold.stream: fold.revision}, None, fold.context)


def _is_interruption(error: BaseException) -> bool:
    """Returns whether an exception comes from outside of the function, so that a second call would lose it."""
    if isinstance(error, (KeyboardInterrupt, CancelledError, GeneratorExit)):
        return True
    # A signal handler, which may call `sys.exit`, has the frame that it interrupts among its arguments.
    for (caller, _), (frame, _) in pairwise(traceback.walk_tb(error.__traceback__)):
        arguments = (it for value in frame.f_locals.values() for it in (value if type(value) is tuple else [value]))
        if any(argument is caller for argument in arguments):
            return True
    return False


def _in_stream(event: Event, stream: str) -> Event:
    return event if event.subject else replace(event, subject=stream)
