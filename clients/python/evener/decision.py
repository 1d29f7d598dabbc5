"""A decision: reading, deciding, and appending on the condition that no such event was added."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import replace
from uuid import UUID

from . import calls
from .error import EvenerError
from .event import Event
from .reading import Progress, R, Reader
from .values import text

#: How often a decision is made if others append first.
DECISION_ATTEMPTS_MAX = 32
#: The codes of a condition and of an expected revision that do not hold.
CONFLICTS = ("EV0200", "EV0201")

#: What a decision appends.
Decided = Event | Iterable[Event] | None


class Decision:
    """The events that a decision is based on, as far as they are read."""

    def __init__(self, stream: str | UUID | None, criteria: list[calls.Criterion], context: str, attempts: int):
        if (stream is None) == (not criteria):
            raise TypeError("a decision needs either `stream`, or `types`, `tags` or `criteria`")
        self._stream, self._criteria, self._context = text(stream), criteria, context
        self._attempts, self._failures, self._marker = attempts, 0, 0
        self._history: str | None = None
        self._events: list[Event] = []

    def read(self, client: Reader[R]) -> R:
        """Reads the events that are new."""
        start, history, context = self._marker, self._history, self._context
        return client.read(stream=self._stream, criteria=self._criteria, start=start, history=history, context=context)

    def update(self, events: list[Event], reading: Progress) -> list[Event]:
        """Adds the new events, and returns all."""
        self._events += events
        self._marker, self._history = reading.marker or 0, reading.history
        return list(self._events)

    def append(self, decided: Decided) -> calls.Call[calls.Appended] | None:
        """Returns the conditional append; None if there are no events."""
        if not (events := calls.listed(decided or ())):
            return None
        if self._stream is None:
            return calls.append(events, self._criteria, self._marker, None, None, self._context)
        events = [replace(event, subject=event.subject or self._stream) for event in events]
        expect = {self._stream: self._events[-1].revision if self._events else None}
        return calls.append(events, None, None, expect, None, self._context)

    def unchanged(self) -> calls.Appended:
        """Returns the result of a decision without events."""
        return calls.Appended(self._marker, self._marker, False)

    def failed(self, error: EvenerError) -> float:
        """Returns the pause before the next attempt, or raises the error. It is random, so that rivals take turns."""
        self._failures += 1
        if error.code not in CONFLICTS or self._failures >= self._attempts:
            raise error
        return random.uniform(0, 0.002 * (1 << min(self._failures, 8)))
