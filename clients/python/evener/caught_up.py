"""Waiting until a processor has caught up."""

import math
import time
from typing import TypedDict

from .api import CaughtUpState
from .error import failure
from .handled import ANSWER_WAIT, CALL_WAIT_MAX

#: How long a client waits for a processor by default, in seconds.
CAUGHT_UP_TIMEOUT = 60.0


class Options(TypedDict):
    """The options of one request."""

    position: int | None
    wait_ms: int
    timeout: float


class CaughtUpWait:
    """The requests of one wait. Each is a long poll, and the first reply fixes the position."""

    def __init__(self, position: int | None, timeout: float):
        self._position, self._timeout, self._deadline = position, timeout, time.monotonic() + timeout

    def options(self) -> Options:
        """Returns the options of the next request."""
        left = max(self._deadline - time.monotonic(), 0)
        wait_ms = math.ceil(min(left, CALL_WAIT_MAX) * 1000)
        return Options(position=self._position, wait_ms=wait_ms, timeout=left + ANSWER_WAIT)

    def is_done(self, reply: CaughtUpState) -> bool:
        """Returns whether the processor has caught up. Raises an error if a sequence is dead, or at the timeout."""
        if reply["state"] == "caught-up":
            return True
        name, self._position = reply["processor"]["name"], reply["position"]
        why = ": ".join(filter(None, [reply.get("waits_for"), reply.get("cause")]))
        hint = reply.get("hint") or f"see `evener processor show {name}`"
        if reply["state"] == "dead":
            raise failure("EV0608", "refused", why, hint)
        if time.monotonic() >= self._deadline:
            message = f"{name} has not reached position {self._position} within {self._timeout} s: {why}"
            raise failure("EV0606", "refused", message, hint)
        return False
