"""Rows: the events of a segment that a node sends ahead if it has accepted the offer's `row_credits`.

Each event still has its own task, deadline and verdict. Only the handover between threads and the write are shared.
"""

import threading
import time
from collections import deque
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from ..lease import Lease
from ..transport.session import TICK
from ..v1 import evener_pb2 as pb
from .call import CHECK_INTERVAL, Call
from .convoy import when_free
from .handling import Handling, Stream

#: The `row_credits` of an offer, which is the most that a node allows.
ROW_CREDITS = 1024
#: How long an answer may wait for the others of its row, in seconds. A node makes rows that take about as long.
HOLD_TIME = 0.005
#: Rows that run side by side share the interpreter, so that time is multiplied by their number, up to this one.
HOLD_TIMES_MAX = 10
#: How long waiting events may still begin after the call was asked to stop, in seconds.
STOP_WAIT = 0.5
#: The interval at which the deadline of a row that waits for room is moved, in seconds.
EXTEND_INTERVAL = 0.5
#: How much later than this worker's a node's deadline can be, after a held answer or such a move, in seconds.
SKEW_MAX = 3 * EXTEND_INTERVAL
#: How long the rest of an interrupted row may take to arrive, in seconds.
ARRIVAL_WAIT = 1.0
STOPPING = "the worker is stopping"
BLOCKED = "all handlers of this worker were cancelled, but still run"


@dataclass(eq=False)
class _Row:
    """Events of one segment that are handled one after the other."""

    #: The latest delivery.
    last: Any
    queued: deque[Any] = field(default_factory=deque)
    #: The number and the lease of the delivery whose handler runs. The number is None once the node has cancelled it.
    number: int | None = None
    lease: Lease = field(default_factory=Lease)
    #: The answers that are not written yet, and the monotonic time at which they must be.
    held: list[Any] = field(default_factory=list)
    due: float = 0.0
    is_extended: bool = False
    #: If the row is interrupted: the answer to its remaining deliveries, and the monotonic time at which it was given.
    refusal: Any = None
    refused: float = 0.0

    def takes(self, delivery: Any) -> bool:
        """Returns whether a delivery of its segment joins it."""
        if self.refusal is None:
            # A cancelled handler may never end.
            return self.lease.reason is None
        # A row may arrive in several reads. A retry goes back, and a new claim has a new epoch.
        is_next = (delivery.delivery, delivery.epoch) == (self.last.delivery + 1, self.last.epoch)
        is_later: bool = delivery.event.position > self.last.event.position
        return is_next and is_later and time.monotonic() < self.refused + ARRIVAL_WAIT


class Rows:
    """The rows of one call, of which at most `credits` run at a time."""

    def __init__(self, call: Call, stream: Stream, handling: Handling, credits: int):
        self._call, self._stream, self._handling, self._credits = call, stream, handling, credits
        self._lock = threading.Lock()
        self._running: list[_Row] = []
        self._waiting: deque[_Row] = deque()
        #: The latest row of each segment, unless it has ended without an interruption.
        self._open: dict[int, _Row] = {}
        #: The rows that have ended at a deadline which has not passed for the node yet.
        self._overdue: list[_Row] = []
        self._checks = self._stopping_checks = 0

    def add(self, delivery: Any) -> None:
        """Queues a delivery until `start`."""
        with when_free(self._lock):
            row = None if delivery.set_aside else self._open.get(delivery.segment)
            if row is None or not row.takes(delivery):
                row = _Row(delivery)
                self._waiting.append(row)
                if not delivery.set_aside:
                    self._open[delivery.segment] = row
            row.last = delivery
            row.queued.append(delivery)
            if row.refusal is not None:
                self._refuse(row, row.refusal)
                if row not in self._overdue:
                    self._write(row)

    def start(self) -> None:
        """Starts the rows that have room."""
        with self._lock:
            self._start_waiting()
            for row in self._waiting:
                if not row.is_extended:
                    self._extend(row)

    def send(self, request: Any) -> None:
        """Sends a request after the answers that are held, since an answer would undo a later event's `Extend`."""
        with self._lock:
            for row in self._running:
                self._write(row)
            self._call.send(request)

    def write_due(self) -> float:
        """Writes the answers that a slow handler holds up. Returns how soon to do that again, in seconds."""
        with self._lock:
            now = time.monotonic()
            for row in self._running:
                if now >= row.due:
                    self._write(row)
            may_hold = any(row.queued or row.held for row in self._running)
            return HOLD_TIME if may_hold or any(len(row.queued) > 1 for row in self._waiting) else TICK

    def cancel(self, number: int, reason: str) -> None:
        """Answers a delivery at once if its handler has not begun."""
        with self._lock:
            self._write_overdue([row for row in self._overdue if row.number == number])
            for row in (*self._running, *self._waiting):
                if row.number == number:
                    row.number = None
                for delivery in [it for it in row.queued if it.delivery == number]:
                    row.queued.remove(delivery)
                    row.held.append(_numbered(_unable(f"cancelled before the handler began: {reason}"), delivery))
                    self._write(row)
            self._start_waiting()

    def check(self) -> None:
        """Keeps the deadlines of waiting rows from passing, and returns the events that should not wait any longer."""
        with self._lock:
            self._write_overdue([row for row in self._overdue if time.monotonic() >= row.due])
            self._checks += 1
            self._stopping_checks += self._call.is_stopping
            is_blocked = len(self._running) >= self._credits and all(row.lease.reason for row in self._running)
            for row in self._waiting if is_blocked or self._is_stopping() else ():
                self._refuse(row, _unable(BLOCKED if is_blocked else STOPPING))
                self._write(row)
            self._start_waiting()
            if self._checks % round(EXTEND_INTERVAL / CHECK_INTERVAL) == 0:
                for row in self._waiting:
                    self._extend(row)

    def close(self) -> None:
        """Drops the events that have not begun."""
        with self._lock:
            for row in (*self._running, *self._waiting):
                row.queued.clear()

    def _is_stopping(self) -> bool:
        return self._stopping_checks * CHECK_INTERVAL >= STOP_WAIT

    def _start_waiting(self) -> None:
        for row in [row for row in self._waiting if not row.queued]:
            self._waiting.remove(row)
            self._forget(row)
        while self._waiting and len(self._running) < self._credits:
            self._running.append(row := self._waiting.popleft())
            self._begin_next(row, follows=False)

    def _begin_next(self, row: _Row, *, follows: bool) -> None:
        delivery, answered = row.queued.popleft(), partial(self._answered, row)
        if not row.held:
            # The node's deadline for this event runs until the answer is written.
            patience = HOLD_TIME * min(len(self._running), HOLD_TIMES_MAX)
            row.due = time.monotonic() + min(patience, delivery.deadline_ms / 4000 or patience)
        row.number = delivery.delivery
        row.lease = self._handling.deliver(self._stream, delivery, answered, follows)

    def _answered(self, row: _Row, answer: Any) -> None:
        with when_free(self._lock):
            row.held.append(pb.WorkRequest(answer=answer))
            # The segment stalls or moves, so no later event may overtake this one.
            if answer.verdict == pb.Answer.VERDICT_UNABLE:
                self._refuse(row, answer)
            elif row.lease.reason is not None:
                self._refuse(row, _unable(f"cancelled before the handler began: {row.lease.reason}"))
            elif self._is_stopping():
                # Not while a handler of the row runs: each answer sets that handler's deadline anew.
                self._refuse(row, _unable(STOPPING))
            if row.number is not None and row.lease.reason is not None and row.lease.remaining() == 0:
                # The next attempt gets a higher epoch only if the node sees the deadline pass without an answer.
                row.due = time.monotonic() + SKEW_MAX
                self._overdue.append(row)
            elif not row.queued or time.monotonic() >= row.due:
                self._write(row)
            if row.queued:
                self._begin_next(row, follows=True)
            else:
                self._running.remove(row)
                self._forget(row)
                self._start_waiting()

    def _forget(self, row: _Row) -> None:
        if row.refusal is None and self._open.get(row.last.segment) is row:
            del self._open[row.last.segment]

    def _refuse(self, row: _Row, answer: Any) -> None:
        row.refusal, row.refused = answer, time.monotonic()
        row.held += [_numbered(answer, delivery) for delivery in row.queued]
        row.queued.clear()

    def _write_overdue(self, rows: list[_Row]) -> None:
        for row in rows:
            self._overdue.remove(row)
            self._write(row)

    def _write(self, row: _Row) -> None:
        if row.held:
            self._call.send(*row.held)
            row.held.clear()

    def _extend(self, row: _Row) -> None:
        """Leaves the first event its whole time, which the node counts from when it has sent the row."""
        row.is_extended = True
        if row.queued:
            deadline_ms = row.queued[0].deadline_ms + round(2000 * EXTEND_INTERVAL)
            self._call.send(pb.WorkRequest(extend=pb.Extend(delivery=row.queued[0].delivery, deadline_ms=deadline_ms)))


def _numbered(answer: Any, delivery: Any) -> Any:
    request = pb.WorkRequest(answer=answer)
    request.answer.delivery = delivery.delivery
    return request


def _unable(cause: str) -> Any:
    return pb.Answer(verdict=pb.Answer.VERDICT_UNABLE, cause=cause)
