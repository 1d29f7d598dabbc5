"""SIGTERM and SIGINT, which stop all workers of the process in order."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

_DEFAULTS = (signal.SIG_DFL, signal.default_int_handler)
#: How long a program may go on once SIGTERM has ended its workers, in seconds.
EXIT_WAIT = 5.0


class Listener:
    """A worker's interest in signals. It is polled, because a signal handler must not take a lock."""

    def __init__(self) -> None:
        self.is_signalled = self.is_terminated = False
        self.is_in_main_thread = threading.current_thread() is threading.main_thread()


_listeners: set[Listener] = set()
#: The handlers that `_stop` has replaced.
_replaced: dict[int, Any] = {}


@contextmanager
def listening() -> Iterator[Listener]:
    """Handles the signals for which the program has no handler. Python allows that in the main thread only."""
    listener = Listener()
    _listeners.add(listener)
    try:
        if listener.is_in_main_thread:
            for number in (signal.SIGTERM, signal.SIGINT):
                if number not in _replaced and signal.getsignal(number) in _DEFAULTS:
                    _replaced[number] = signal.signal(number, _stop)
        yield listener
    finally:
        _listeners.discard(listener)
        if listener.is_in_main_thread and not any(other.is_in_main_thread for other in list(_listeners)):
            _restore()
        if listener.is_terminated and not _listeners:
            # The program has no handler, so it expects SIGTERM to end it, even if `work` is only a background task.
            again = threading.Timer(EXIT_WAIT, os.kill, (os.getpid(), signal.SIGTERM))
            again.daemon = True
            again.start()


def _stop(received: int, _: object) -> None:
    for listener in list(_listeners):
        listener.is_signalled, listener.is_terminated = True, received == signal.SIGTERM
    # A second signal ends the process, even if a handler hangs.
    for number in _replaced:
        if signal.getsignal(number) is _stop:
            signal.signal(number, signal.SIG_DFL)


def _restore() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        if signal.getsignal(number) in (_stop, signal.SIG_DFL):
            signal.signal(number, handler)


# Otherwise a process that a handler forks, as `multiprocessing` does, would ignore SIGTERM.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore)
