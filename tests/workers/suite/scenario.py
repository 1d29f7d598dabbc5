"""A scenario: one cluster, one processor, its workers and its events."""

import json
import os
import random
import shutil
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from . import oracles, processes
from .cluster import Cluster
from .database import Database
from .journal import Journal
from .program import Worker
from .projection import Postgres, Sqlite

PROCESSOR = "steps"
#: The type that the second release of the worker program handles besides `step`.
ADDED = "leap"
#: Fewer than the 20 failing sequences at which a segment counts as flooded, and pauses.
KEYS = [f"key-{number}" for number in range(18)]
#: No handler misses this deadline by accident, and no sequence runs out of attempts.
DECLARATION = {"deadline": "600000ms", "retry": {"first": "50ms", "max": "200ms", "attempts": 1000}}
#: Longer than any run, in milliseconds.
FOREVER_MS = 3_600_000
#: Longer than the 5 s for which a node waits for a worker to connect, in seconds.
ABSENCE = 6


@dataclass(frozen=True)
class Options:
    evener: str
    worker: list[str]
    postgres: str
    other_worker: list[str] | None
    seed: int
    seconds: float
    without: list[str]


class Scenario:
    """Stops all its processes at the end of its `with` block, and keeps its files if the block has failed."""

    def __init__(self, options):
        self.options = options
        self.folder = Path(tempfile.mkdtemp(prefix="evener-workers-"))
        self.cluster = Cluster(options.evener, self.folder)
        self.journal = Journal(self.folder / "journal.ndjson")
        self.calls = self.journal.calls
        #: The position, the key and the number of each appended event.
        self.events = []
        #: What the workers that start from now on declare and do.
        self.declaration, self.projection, self.batch, self.concurrency = dict(DECLARATION), None, None, None
        self.has_hook = True
        self._workers, self._counts, self._failing, self._appending = [], Counter(), set(), threading.Lock()
        self._head, self._cleanup = 0, ExitStack()
        self._cleanup.callback(self.cluster.close)

    def __enter__(self):
        try:
            self.cluster.start()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(self, kind, error, traceback):
        keeps_files = error is not None and not isinstance(error, InterruptedError)
        with self._cleanup:
            if keeps_files:
                error.add_note(f"the seed is {self.options.seed}; the logs and the journal are in {self.folder}")
                self._save_state()
        if not keeps_files and "EVENER_KEEP" not in os.environ:
            shutil.rmtree(self.folder)

    def _save_state(self):
        parts = {"events": lambda: self.events, "rows": lambda: self.projection.rows()}
        parts |= {"processor": self.processor, "letters": self.dead_letters, "workers": self.connections}
        for name, read in parts.items():
            # The failure of the scenario matters more than this one.
            with suppress(Exception):
                (self.folder / f"{name}.json").write_text(json.dumps(read()))

    def use_postgres(self):
        self.projection = Postgres(self.options.postgres)
        self._cleanup.callback(self.projection.close)

    def use_own_postgres(self):
        # The rate of conflicts and the load on a pooler depend on the number of open transactions.
        self.declaration.setdefault("segments", 6)
        self.projection = Database(self.folder / "postgres.log")
        self._cleanup.callback(self.projection.close)

    def use_sqlite(self):
        self.projection = Sqlite(self.folder / "steps.db")

    def launch_worker(self, command=None, **variables):
        """Starts a worker, and does not wait for it."""
        variables = {
            "EVENER_SERVER": self.cluster.urls,
            "WORKER_PROCESSOR": PROCESSOR,
            "WORKER_CREATE": json.dumps(self.declaration),
            "WORKER_DATABASE": self.projection and self.projection.url,
            "WORKER_NO_HOOK": None if self.has_hook else 1,
            "WORKER_BATCH": self.batch,
            "WORKER_CONCURRENCY": self.concurrency,
            "WORKER_JOURNAL": self.journal.path,
            **variables,
        }
        worker = Worker(command or self.options.worker, self.folder, f"w{len(self._workers) + 1}", variables)
        self._cleanup.callback(worker.kill)
        self._workers.append(worker)
        return worker

    def start_worker(self, command=None, **variables):
        """Starts a worker, and waits until it is connected to a node."""
        worker = self.launch_worker(command, **variables)
        self.wait(f"{worker.name} is connected", lambda: self.connections(worker))
        return worker

    def connections(self, worker=None):
        """Returns the entries of a worker in the status, or those of all workers."""
        listed = self.cluster.get("/status/cluster")["workers"]
        return [entry for entry in listed if worker is None or entry["name"] == worker.name]

    def processor(self, name=PROCESSOR):
        """Returns a processor's state from after the last append. A node that lags, as after its restart, has none."""
        head = self._head

        def current():
            processor = self.cluster.get(f"/processors/{name}")
            return processor["head"] >= head and processor

        return processes.wait("the node has all events", current)

    def dead_letters(self, name=PROCESSOR):
        """Returns the sequences that are set aside, by name."""
        return {entry["sequence"]: entry for entry in self.cluster.get(f"/processors/{name}/dead-letters")}

    def append(self, *keys, **data):
        """Appends the next event of each key, and returns the position of the first."""
        with self._appending:
            numbered = []
            for key in keys:
                self._counts[key] += 1
                numbered.append((key, self._counts[key]))
            first = self.cluster.append([step(key, n, **data) for key, n in numbered])
            self.events.extend((first + index, key, n) for index, (key, n) in enumerate(numbered))
            self._head = first + len(keys)
            if "fail" in data:
                self._failing.update(range(first, first + len(keys)))
        return first

    @contextmanager
    def load(self, rate=30, **data):
        """Appends about `rate` events per second while this block runs, and fewer if the machine is too busy."""
        draws, done = random.Random(self.options.seed), threading.Event()

        def append():
            took = 0
            while not done.wait(max(0.2, 4 * took)):
                began = time.monotonic()
                self.append(*draws.choices(KEYS, k=rate // 5), **data)
                took = min(time.monotonic() - began, 0.5)

        with ThreadPoolExecutor(1) as thread:
            appending = thread.submit(append)
            try:
                yield
            finally:
                done.set()
            appending.result()

    def wait(self, what, condition, progress=lambda: None):
        """Waits as `processes.wait` does, and fails at once if a node or a worker has exited by itself."""

        def checked():
            for process in [*self.cluster.nodes, *self._workers]:
                process.check()
            return condition()

        return processes.wait(what, checked, progress)

    def wait_call(self, **fields):
        """Waits for a call with these values, and returns the first."""
        return self.wait(f"a call has {fields}", lambda: self.calls(**fields))[0]

    def wait_working(self, worker, calls=1):
        """Waits until a worker has begun and finished further calls."""
        since = self.journal.line()

        def has_worked():
            return sum(call.began >= since for call in self.calls(worker=worker.name, outcome="end")) >= calls

        self.wait(f"{worker.name} gets work", has_worked)

    def hang(self, worker):
        """Makes a worker hang, and waits until it is in a handler. Needs a load."""
        since, settled = self.journal.line(), time.monotonic() + 5
        worker.hang()

        def hanging():
            # A call that had just begun may hang too. If it has the only connection to SQLite, no other one begins.
            calls = self.calls(worker=worker.name, ended=None)
            return [call for call in calls if call.began >= since or time.monotonic() > settled]

        self.wait(f"{worker.name} hangs", hanging)

    def wait_handled(self, first, count=1):
        """Waits until handlers have finished the events from a position on."""

        def missing():
            return set(range(first, first + count)) - {call.position for call in self.calls(outcome="end")}

        self.wait(f"{count} events from position {first} on are handled", lambda: not missing(), missing)

    def wait_caught_up(self, name=PROCESSOR):
        """Waits until the cluster has recorded all events as handled."""
        head, state = self._head, {}

        def is_caught_up():
            processor = self.processor(name)
            tokens = [min(segment["token"], head) for segment in processor["segments"]]
            state.update(tokens=tokens, letters=processor["set_aside"]["letters"])
            return min(tokens) == head and state["letters"] == 0

        self.wait(f"{name} has caught up", is_caught_up, lambda: dict(state))

    def check(self):
        """Waits until the processor has caught up, and applies all oracles."""
        self.wait_caught_up()

        def missing():
            return {event[0] for event in self.events} - {call.position for call in self.calls(outcome="end")}

        # A token passes the events of a parked sequence before they are handled.
        self.wait("all events are handled", lambda: not missing(), missing)
        calls, is_batched, has_checkpoint = self.calls(), self.batch is not None, self.projection is not None
        shares = has_checkpoint and not is_batched
        violations = [
            *oracles.projection(self.events, self.projection.rows() if self.projection else self.events),
            *oracles.order(self.events, calls, is_batched, shares),
            *oracles.overlaps(calls, is_batched, has_checkpoint),
            *oracles.repeats(calls, self.journal.faults(), self._failing, has_checkpoint, shares),
        ]
        if violations:
            raise AssertionError("\n".join([f"{len(violations)} violations:", *violations[:10]]))

    def check_no_repeats(self):
        """Checks as `check` does, and that each event was delivered once, as a first attempt."""
        self.check()
        assert sorted(call.position for call in self.calls()) == [position for position, _, _ in self.events]
        assert [call for call in self.calls() if call.attempt not in (1, None) or call.replaying] == []
        assert self.cluster.read("context=system&types=evener.sequence-set-aside.v1") == []


def step(key, n, kind="step", **data):
    """Returns an event for the worker program."""
    return {"id": f"{key}/{n}", "source": "/suite", "type": kind, "subject": key, "data": {"n": n, **data}}
