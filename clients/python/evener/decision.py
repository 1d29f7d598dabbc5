"""A decision: reading, deciding, and appending on the condition that no such event was added."""

from __future__ import annotations

import random
from dataclasses import replace

from typing_extensions import TypeVar

from . import calls
from .basis import Basis
from .error import EvenerError
from .event import Event
from .once import warn_once

#: How often a decision is made if others append first.
DECISION_ATTEMPTS_MAX = 32
#: The codes of a condition and of an expected revision that do not hold.
CONFLICTS = ("EV0200", "EV0201")

#: What a decision is based on: an aggregate, or else the events.
State = TypeVar("State", default=list[Event])
#: What a decision appends.
Decided = calls.Changes | None


class Decision:
    """The attempts at one decision."""

    def __init__(self, basis: Basis, attempts: int):
        self._basis, self._attempts, self._failures = basis, attempts, 0

    def append(self, decided: Decided) -> calls.Call[calls.Appended] | None:
        """Returns the conditional append; None if there are neither events nor timers."""
        basis = self._basis
        events, timers = calls.listed(decided or ())
        if not events and not timers:
            return None
        if basis.stream is None:
            basis.tags.check(events)
            return calls.append([*events, *timers], basis.criteria, basis.marker, None, None, basis.context)
        events = [_in_stream(event, basis.stream) for event in events]
        timers = [replace(it, event=_in_stream(event, basis.stream)) if (event := it._event()) else it for it in timers]
        if events and all(str(event.subject) != basis.stream for event in events):
            warn_once(
                ("decide", events[0].type),
                f"a decision on the stream {basis.stream!r} appends to {str(events[0].subject)!r} only, so the same "
                "decision would not see its events",
            )
        return calls.append([*events, *timers], None, None, {basis.stream: basis.revision}, None, basis.context)

    def unchanged(self) -> calls.Appended:
        """Returns the result of a decision without events."""
        return calls.Appended(self._basis.marker, self._basis.marker, False)

    def failed(self, error: EvenerError) -> float:
        """Returns the pause before the next attempt, or raises the error. It is random, so that rivals take turns."""
        self._failures += 1
        if error.code not in CONFLICTS or self._failures >= self._attempts:
            raise error
        return random.uniform(0, 0.002 * (1 << min(self._failures, 8)))


def _in_stream(event: Event, stream: str) -> Event:
    return replace(event, subject=event.subject or stream)
