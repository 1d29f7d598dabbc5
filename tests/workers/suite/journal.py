"""The journal: one file in which all workers record their handler calls, and the suite its faults.

Every line is appended with one write, so line numbers order the steps of all processes without comparing their clocks.
"""

import json
import math
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass


@dataclass
class Call:
    """The call of a handler for one event. A batch has one for each of its events."""

    worker: str
    position: int
    key: str
    segment: int
    epoch: int
    attempt: int | None
    replaying: bool
    #: The time that was left at its beginning.
    deadline_ms: float | None
    began_us: int
    #: The line numbers of its beginning and its end.
    began: int
    ended: int | None = None
    ended_us: int | None = None
    #: `end`, `cancelled` or `failed`. None while it runs, after a kill, and maybe after an error of the database.
    outcome: str | None = None

    @property
    def succeeded(self):
        return self.outcome == "end"


@dataclass
class Fault:
    kind: str
    #: The name of a worker or a node, a segment, or the position of a reset.
    target: str | int | None
    #: The line numbers of its beginning and its end.
    began: int
    ended: float = math.inf


class Journal:
    def __init__(self, path):
        self.path = path
        path.touch()
        self._lock = threading.Lock()
        self._bytes_read = self._lines_read = 0
        self._calls, self._faults = [], []
        self._open = {}

    def calls(self, **fields):
        """Returns the calls that have these values, in the order in which they began."""
        self._read()
        return [call for call in self._calls if all(getattr(call, name) == value for name, value in fields.items())]

    def faults(self):
        self._read()
        return list(self._faults)

    def line(self):
        """Returns the number of the next line."""
        self._read()
        return self._lines_read + 1

    @contextmanager
    def fault(self, kind, target=None):
        """Records that a fault lasts as long as this block."""
        self._write("fault", kind, target)
        yield
        self._write("fault-over", kind, target)

    def _write(self, what, kind, target):
        line = json.dumps({"what": what, "kind": kind, "target": target, "at_us": time.time_ns() // 1000})
        with self.path.open("ab", buffering=0) as file:
            file.write(f"{line}\n".encode())

    def _read(self):
        with self._lock, self.path.open("rb") as file:
            file.seek(self._bytes_read)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                self._bytes_read += len(line)
                self._lines_read += 1
                self._add(self._lines_read, json.loads(line))

    def _add(self, number, line):
        what = line["what"]
        if what == "fault":
            self._faults.append(Fault(line["kind"], line["target"], number))
            self._open[line["kind"], line["target"]] = self._faults[-1]
        elif what == "fault-over":
            self._open.pop((line["kind"], line["target"])).ended = number
        else:
            begun = self._open.setdefault((line["worker"], line["position"], line["epoch"]), [])
            if what == "begin":
                names = ("worker", "position", "key", "segment", "epoch", "attempt", "replaying", "deadline_ms")
                begun.append(Call(*(line[name] for name in names), line["at_us"], number))
                self._calls.append(begun[-1])
            else:
                assert begun, f"line {number} of the journal ends a call that has not begun: {line}"
                call = begun.pop()
                call.ended, call.ended_us, call.outcome = number, line["at_us"], what
