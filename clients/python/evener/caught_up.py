"""Waiting for a processor."""

from __future__ import annotations

import time

from .api import Processor
from .error import failure

#: How long a client waits for a processor by default, in seconds.
CAUGHT_UP_TIMEOUT = 60.0
POLL_INTERVAL = 0.05
#: The last request gets this much time, so that the error describes the processor instead of the connection.
REQUEST_TIMEOUT_MIN = 1.0


class Waiting:
    """A wait that has begun."""

    def __init__(self, timeout: float):
        self._timeout, self._deadline = timeout, time.monotonic() + timeout

    def left(self) -> float:
        """Returns the timeout of the next request."""
        return max(self._deadline - time.monotonic(), REQUEST_TIMEOUT_MIN)

    def pause(self, seen: Processor, position: int) -> float | None:
        """Returns the pause before the next request; None if the processor has passed the position."""
        behind = [it for it in seen["segments"] if it["token"] < position and it["lag_events"] > 0]
        if seen["head"] >= position and not behind:
            return None
        if time.monotonic() < self._deadline:
            return POLL_INTERVAL
        why = "".join(f"; segment {it['id']}: {it.get('reason') or it['state']}" for it in behind[:1])
        message = f"{seen['name']} has not reached position {position} within {self._timeout} s{why}"
        raise failure("EV0606", "refused", message, f"see `evener processor show {seen['name']}`")
