"""Timers, as programs set and cancel them."""

from __future__ import annotations

import math
from dataclasses import KW_ONLY, dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from .event import Event
from .typed import AnyEvent
from .values import text

if TYPE_CHECKING:
    from .calls import Criteria, Revisions


@dataclass(frozen=True)
class Timer:
    """An event to append later, exactly once; or the cancellation of one. `after`, `at` and `cancel` create it.

    `append`, `decide` and `Delivery.emit` take timers among their events. The key identifies a timer within its
    context, and setting a key again replaces its timer.

    `unless`, `marker` and `expect` are the options of `Client.append`. They are checked when the timer is due: if one
    fails, the timer ends without its event.
    """

    key: str
    #: The delay or the time. A cancellation has neither this nor an event.
    due: timedelta | datetime | None = None
    event: AnyEvent | None = None
    _: KW_ONLY
    unless: Criteria | None = None
    marker: int | None = None
    expect: Revisions | None = None

    def __post_init__(self) -> None:
        if not isinstance(self.key, str):
            raise TypeError(f"the key of a timer must be a string, not a {type(self.key).__name__}")
        # Anything but an event fails here, where the timer is made.
        self._event()

    @staticmethod
    def after(
        key: str,
        delay: float | timedelta,
        event: AnyEvent,
        *,
        unless: Criteria | None = None,
        marker: int | None = None,
        expect: Revisions | None = None,
    ) -> Timer:
        """Returns a timer that is due so many seconds after the cluster has stored it."""
        seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
        if not isinstance(seconds, (int, float)) or not 0 <= seconds < math.inf:
            raise ValueError(f"`delay` is {delay!r}: it must be a number of seconds or a timedelta, and not negative")
        return Timer(key, timedelta(seconds=seconds), event, unless=unless, marker=marker, expect=expect)

    @staticmethod
    def at(
        key: str,
        time: datetime,
        event: AnyEvent,
        *,
        unless: Criteria | None = None,
        marker: int | None = None,
        expect: Revisions | None = None,
    ) -> Timer:
        """Returns a timer that is due at a time, which needs a zone; at once if that has passed."""
        if not isinstance(time, datetime):
            raise TypeError(f"`time` is {time!r}: it must be a datetime; for a delay, use `Timer.after`")
        # This refuses a time without a zone.
        text(time)
        return Timer(key, time, event, unless=unless, marker=marker, expect=expect)

    @staticmethod
    def cancel(key: str) -> Timer:
        """Returns the cancellation of a timer. It has no effect if the key has none."""
        return Timer(key)

    def _event(self) -> Event | None:
        given: Any = self.event
        if isinstance(given, Event) or (given is None and self.due is None):
            return given
        # The node derives the id. With a random one, a repetition of the append would have other content.
        return Event.of(given, id="")
