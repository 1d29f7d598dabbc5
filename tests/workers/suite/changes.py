"""The changes of a random run. It consists of episodes, in each of which the database loses some commits."""

import random
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass

from .database import PARTIAL_LOSSES, TABLES, TOTAL_LOSSES
from .faults import mergeable
from .operator import Operator
from .scenario import ADDED, KEYS, PROCESSOR

EPISODES = 4
FAULTS = ["kill", "kill node", "split", "merge"]
CHANGES = ["pooler", "serializable", "reset", "edit", "promote"]
KINDS = [*FAULTS, *CHANGES, *PARTIAL_LOSSES, *TOTAL_LOSSES, "retry", "skip", "no hook"]


@dataclass(frozen=True)
class Copy:
    """A state of the database, with that of the processor at the time."""

    restore: Callable[[], object]
    processor: str
    resets: int
    has_letter: bool


class Changes:
    def __init__(self, scenario, seed):
        self.scenario, self.cluster, self.draws = scenario, scenario.cluster, random.Random(f"{seed}/changes")
        self.operator = Operator(scenario)
        self.database, self.without = self.operator.database, scenario.options.without
        scenario.batch = self.draws.choice([None, 256])
        scenario.has_hook = self.draws.random() < 0.5 or "no hook" in self.without
        scenario.declaration["segments"] = 4
        #: What has happened so far, for the report of a failure.
        self.history = [f"batch={scenario.batch}", f"hook={scenario.has_hook}"]
        self.workers, self.dumps, self.letter, self.copy = [], [], None, None

    def run(self):
        self.workers = self._start_workers()
        self.operator.advance()
        changes = self.draws.sample([*FAULTS, *CHANGES, "reset"], 2 * EPISODES)
        losses = [*PARTIAL_LOSSES, self.draws.choice(TOTAL_LOSSES)]
        for number, loss in enumerate(self.draws.sample(losses, EPISODES)):
            is_loaded = self.draws.random() < 0.5
            self.history.append("UNDER LOAD" if is_loaded else "IDLE")
            with self.scenario.load(rate=10) if is_loaded else nullcontext():
                self._episode(loss, changes[number::EPISODES])
        self._append()
        self.operator.check()

    def _episode(self, loss, changes):
        steps = ["copy", *changes]
        # A fault may also interrupt the repair.
        steps.insert(self.draws.choice([2, 3]) if changes[-1] in FAULTS else 3, loss)
        # A processor with dead letters cannot be replaced.
        if "promote" not in changes:
            first, last = sorted(self.draws.choices(range(len(steps) + 1), k=2))
            if (decision := self.draws.choice(["retry", "skip"])) not in self.without:
                steps[first:last] = ["set aside", *steps[first:last], decision]
        for step in steps:
            is_checked = self.draws.random() < 0.5
            if (loss if step == "copy" else step) in self.without:
                continue
            self.history.append(step)
            with self.scenario.journal.fault(step):
                self._perform(step, loss)
            if is_checked and not self.letter:
                self.operator.check()
        self.operator.check()

    def _perform(self, step, loss):
        if step == "copy":
            self._make_copy(loss)
        elif step == loss:
            self._lose(loss)
        else:
            getattr(self, step.replace(" ", "_"))()

    def _make_copy(self, loss):
        self.copy = Copy(self.database.prepare(loss), self.operator.name, self.operator.resets, bool(self.letter))
        if loss.startswith("restore"):
            self.dumps.append(self.copy)
            self.copy = self.draws.choice(self.dumps)
        self._append()

    def _lose(self, loss):
        operator, copy = self.operator, self.copy
        self._append()
        operator.wait_caught_up()
        copy.restore()
        is_obsolete = (copy.processor, copy.resets) != (operator.name, operator.resets)
        # Later events may overtake a lost retry, and a retry that is in flight may overtake lost events.
        operator.may_stall = loss in TOTAL_LOSSES or is_obsolete or copy.has_letter or bool(self.letter)

    def kill(self):
        self.workers.pop(self.draws.randrange(len(self.workers))).kill()
        self.workers += self._start_workers(1)

    def kill_node(self):
        self.cluster.restart(self.draws.choice(self.cluster.nodes))

    def split(self):
        self._change("split", self.operator.segments())

    def merge(self):
        self._change("merge", mergeable(self.operator.segments()))

    def set_aside(self):
        key = f"letter-{len(self.history)}"
        self.letter = key, self.operator.set_aside(key)

    def retry(self):
        self.operator.retry(self.letter[0])
        self.letter = None

    def skip(self):
        self.operator.skip(*self.letter)
        self.letter = None

    def pooler(self):
        self.database.use_pooler()
        self._replace_workers(self._start_workers())

    def serializable(self):
        self.database.use_serializable()

    def reset(self):
        to = int(self.draws.choice([0, self.draws.random()]) * len(self.scenario.events))
        # A position beyond a token would skip events.
        self.operator.wait_caught_up()
        self.operator.reset(to)

    def edit(self):
        """Leaves an old and a new worker side by side."""
        old_node, new_node = self.draws.choice([(None, None), self.draws.sample(self.cluster.nodes, 2)])
        self._replace_workers(self._start_workers(1, old_node))
        self.operator.add_type()
        self._append()
        if self.draws.random() < 0.5:
            self.cluster.restart(old_node or self.draws.choice(self.cluster.nodes))
        self.workers += self._start_workers(1, new_node)
        self._append()

    def promote(self):
        self.operator.check()
        self.scenario.declaration["version"] = 2
        self.operator.name, self.operator.table = f"{PROCESSOR}@2", TABLES[1]
        workers = self._start_workers()
        self.cluster.change(f"/processors/{PROCESSOR}/promote")
        self._replace_workers(workers)

    def _append(self):
        if ADDED in self.scenario.declaration.get("types", ()):
            self.scenario.append(*KEYS, kind=ADDED)
        self.scenario.append(*KEYS)

    def _change(self, kind, segments):
        segment = segments[int(self.draws.random() * len(segments))]["id"]
        self.cluster.change(f"/processors/{self.operator.name}/{kind}", segment=segment)

    def _start_workers(self, count=2, node=None):
        variables = {"WORKER_TABLE": self.operator.table, "EVENER_SERVER": node.url if node else self.cluster.urls}
        return [self.scenario.start_worker(**variables) for _ in range(count)]

    def _replace_workers(self, workers):
        for old in self.workers:
            old.stop()
        self.workers = workers
