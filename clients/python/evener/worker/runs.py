"""Runs: deliveries that are handled one after the other, and returned to their node unless they begin in time.

Each event still has its own task, deadline and verdict. Only the handover between threads and the write are shared.
"""

import heapq
import math
import threading
import time
from collections import deque
from typing import Any

from ..transport.session import TICK
from ..v1 import evener_pb2 as pb
from .handling import Handling, Stream, Task

#: An answer with more bytes ends its run, and is sent alone, because a node limits the size of a message.
SHARED_ANSWER_BYTES_MAX = 16 << 10
#: How long the answer of an overdue handler waits for the node's `Cancel`, in seconds.
CANCEL_WAIT = 1.5
TOOK_US_MAX = (1 << 32) - 1
SUCCESSES = pb.Answer.VERDICT_HANDLED, pb.Answer.VERDICT_HANDLED_WITH_TIMERS


def _elapsed(task: Task | None) -> float:
    return 0 if task is None or task.began is None else time.monotonic() - task.began


class Run:
    """One run. It is in `unfinished` until all its deliveries are answered or returned."""

    def __init__(self, message: Any, stream: Stream, handling: Handling, unfinished: set[Run]):
        self._stream, self._handling, self._unfinished = stream, handling, unfinished
        #: The monotonic time from which no further delivery begins.
        self.due = time.monotonic() + message.begin_within_ms / 1000
        self._lock, self._waiting = threading.Lock(), deque(message.deliveries)
        self.numbers = [delivery.delivery for delivery in self._waiting]
        #: The answers that are not sent yet, and the sequences whose handlers have emitted something.
        self._answers: list[Any] = []
        self._emitting: set[int] = set()
        #: The task that has no answer yet, and the monotonic time at which the last answer must be sent if it is held.
        self._task: Task | None = None
        self._held_until = math.inf
        self._is_cancelled = False
        #: The seconds that the answered tasks have taken, without their waits for a thread or the event loop.
        self._took = 0.0
        unfinished.add(self)
        with self._lock:
            self._begin_next(follows=False)

    def answered(self, task: Task, answer: Any) -> None:
        """Takes the answer of a handler, and begins the next delivery or ends the run."""
        with self._lock:
            self._task, self._took = None, self._took + _elapsed(task)
            if answer.emit or answer.timers:
                # The node may refuse what was emitted, and the event has failed then.
                self._emitting |= task.sequences
            if answer.ByteSize() > SHARED_ANSWER_BYTES_MAX:
                self._end()
                self._stream.send(pb.WorkRequest(answer=answer))
                return
            self._answers.append(answer)
            if answer.verdict in SUCCESSES and self._may_continue():
                self._begin_next(follows=True)
            elif task.lease.reason is not None and task.lease.remaining() == 0 and not self._is_cancelled:
                # The node counts from when it got the previous answer, so its deadline is later. The next attempt gets
                # a higher epoch only if that deadline passes without an answer.
                self._held_until = time.monotonic() + CANCEL_WAIT
            else:
                self._end()

    def end(self) -> None:
        """Sends the answers so far, and returns the deliveries that have not begun."""
        with self._lock:
            self._end()

    def cancel(self) -> None:
        """Ends the run because the node has cancelled one of its deliveries."""
        self._is_cancelled = True
        self.end()

    def check(self) -> None:
        """Sends an answer that has waited in vain for a `Cancel`."""
        if time.monotonic() >= self._held_until:
            self.end()

    def close(self) -> None:
        """Drops the deliveries that have not begun."""
        with self._lock:
            self._waiting.clear()

    def _may_continue(self) -> bool:
        if not self._waiting or time.monotonic() >= self.due:
            return False
        return not self._emitting or self._emitting.isdisjoint(self._waiting[0].sequence)

    def _begin_next(self, *, follows: bool) -> None:
        self._task = self._handling.deliver(self._stream, self._waiting.popleft(), self, follows=follows)

    def _end(self) -> None:
        if self._answers or self._waiting:
            took = self._took + _elapsed(self._task)
            returned = self.numbers[len(self.numbers) - len(self._waiting) :]
            answers = pb.Answers(answers=self._answers, returned=returned, took_us=min(int(took * 1e6), TOOK_US_MAX))
            self._stream.send(pb.WorkRequest(answers=answers))
            self._answers.clear()
            self._waiting.clear()
        if self._task is None:
            self._unfinished.discard(self)


class Runs:
    """The runs of one call. Only the thread that receives on it may use `start` and `end_due`."""

    def __init__(self, stream: Stream, handling: Handling):
        self._stream, self._handling = stream, handling
        self._unfinished: set[Run] = set()
        #: A heap of the runs that may have to be ended while a handler runs, by their due time and first number.
        self._timed: list[tuple[float, int, Run]] = []

    def start(self, message: Any) -> None:
        """Begins the first delivery of a run."""
        run = Run(message, self._stream, self._handling, self._unfinished)
        if len(run.numbers) > 1:
            heapq.heappush(self._timed, (run.due, run.numbers[0], run))

    def end_due(self) -> float:
        """Ends the runs whose time is over. Returns how soon to do that again, in seconds."""
        while self._timed:
            due, _, run = self._timed[0]
            if run in self._unfinished:
                if (left := due - time.monotonic()) > 0:
                    return left
                run.end()
            heapq.heappop(self._timed)
        return TICK

    def cancel(self, number: int) -> None:
        """Ends the run that has this delivery, if there is one."""
        for run in self._unfinished.copy():
            if number in run.numbers:
                run.cancel()

    def check(self) -> None:
        """Sends the answers that have waited in vain for a `Cancel`."""
        for run in self._unfinished.copy():
            run.check()

    def close(self) -> None:
        """Drops the deliveries that have not begun."""
        for run in self._unfinished.copy():
            run.close()
