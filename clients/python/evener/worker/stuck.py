"""When a worker with a stuck handler has to give up rows.

A node before 0.5.0 sends a worker with rows no event of a segment in which a handler is overdue. That does no harm
while another worker takes the segment. Otherwise one stuck sequence would stop all the others of its segment.
"""

from __future__ import annotations

from concurrent.futures import Future

from ..api import Admin
from ..error import EvenerError
from ..runtime import in_thread
from .call import CHECK_INTERVAL

#: How long a handler is overdue before the worker asks for the status, and the pause until it asks again, in seconds.
ASK_INTERVAL = 1.0


class StuckWatch:
    """Finds out whether the segment of a stuck handler has no other worker."""

    def __init__(self, admin: Admin, instance: int):
        self._admin, self._instance, self._checks = admin, instance, 0
        self._asked: Future[bool] | None = None

    def check(self, processor: str, *, is_stuck: bool) -> bool:
        """Returns whether a segment waits for this worker alone. It does not block."""
        if not is_stuck:
            self._checks, self._asked = 0, None
        elif self._asked is None:
            self._checks += 1
            if self._checks * CHECK_INTERVAL >= ASK_INTERVAL:
                self._checks, self._asked = 0, in_thread(lambda: self._is_alone(processor))
        elif self._asked.done():
            asked, self._asked = self._asked, None
            return asked.exception() is None and asked.result()
        return False

    def _is_alone(self, processor: str) -> bool:
        try:
            workers = self._admin.cluster_status().get("workers", [])
        except EvenerError:
            # The token may lack the role `observe`. Working without rows is always correct.
            return True
        others = [it for it in workers if it["processor"] == processor and it.get("instance") != self._instance]
        return all(it.get("hung") or it.get("ejected") for it in others)
