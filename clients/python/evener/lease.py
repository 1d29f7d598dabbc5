"""How long a node waits for a handler, and whether it still does."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

#: The longest deadline that a node allows, in seconds.
DEADLINE_MAX = 24 * 3600


class Lease:
    """The deadline and the cancellation of one delivery or hook. Any thread may use it."""

    def __init__(self, deadline_ms: int = 0, send_extend: Callable[[int], None] | None = None):
        self._deadline = time.monotonic() + deadline_ms / 1000 if deadline_ms else None
        self._send_extend, self._lock = send_extend, threading.Lock()
        self._callbacks: list[Callable[[], object]] = []
        #: Why it is cancelled, if it is.
        self.reason: str | None = None

    def remaining(self) -> float | None:
        """Returns the seconds until the deadline, if there is one."""
        return None if self._deadline is None else max(self._deadline - time.monotonic(), 0.0)

    def patience(self, limit: float) -> float:
        """Returns how long the handler's start may be delayed: it keeps at least half of its time."""
        return limit if (remaining := self.remaining()) is None else min(limit, remaining / 2)

    def extend(self, seconds: float) -> None:
        """Moves the deadline to so many seconds from now, unless it is later already or has passed."""
        if self._deadline is None or self._send_extend is None or self.is_cancelled():
            return
        seconds = min(seconds, DEADLINE_MAX)
        self._deadline = max(self._deadline, time.monotonic() + seconds)
        self._send_extend(math.ceil(seconds * 1000))

    def is_cancelled(self) -> bool:
        """Returns whether it is cancelled. The deadline is checked here too: the node's message may never arrive."""
        if self.reason is None and self.remaining() == 0:
            self.cancel("the deadline has passed")
        return self.reason is not None

    def cancel(self, reason: str) -> None:
        """Cancels it, unless it is cancelled already."""
        with self._lock:
            if self.reason is None:
                self.reason = reason
                for callback in self._callbacks:
                    callback()

    @contextmanager
    def on_cancel(self, callback: Callable[[], object]) -> Iterator[None]:
        """Calls a function if it is cancelled before the block ends. The function must not block."""
        with self._lock:
            self._callbacks.append(callback)
            if self.reason is not None:
                callback()
        try:
            yield
        finally:
            with self._lock:
                self._callbacks.remove(callback)
