"""The faults of a random run. Those of the workers and those of the cluster are drawn side by side."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from .cluster import Refused
from .processes import sleep, wait
from .scenario import KEYS, PROCESSOR

#: The oracles cannot explain a repeat whose delivery was on its way for over half of this time.
DEADLINE_MS = 3000
KINDS = {"slow", "hang", "kill", "freeze", "redeploy", "kill node", "split", "merge", "reset"}


def inject(scenario):
    """Injects every kind of fault at least once, and further rounds of them until `--seconds` have passed."""
    seed, until = f"{scenario.options.seed}/{scenario.batch}", time.monotonic() + scenario.options.seconds
    workers = WorkerFaults(scenario, random.Random(f"{seed}/workers"))
    cluster = ClusterFaults(scenario, random.Random(f"{seed}/cluster"))
    with ThreadPoolExecutor(1) as thread:
        of_workers = thread.submit(_rounds, workers, lambda: time.monotonic() >= until)
        try:
            _rounds(cluster, of_workers.done)
        finally:
            until = 0
        of_workers.result()


def mergeable(segments):
    """Returns the segments whose sibling is among them."""
    present = {(segment["id"], segment["mask"]) for segment in segments}
    # Siblings differ only in the highest bit of their mask.
    return [it for it in segments if (it["id"] ^ (it["mask"] + 1) // 2, it["mask"]) in present]


def _rounds(source, is_over):
    """Injects one whole round of faults in a random order, and then further ones until the run is over."""
    is_first = True
    while True:
        for fault in source.draws.sample(source.faults, len(source.faults)):
            if not is_first and is_over():
                return
            sleep(source.draws.uniform(*source.PAUSE))
            fault()
        is_first = False


class WorkerFaults:
    #: The range of the time between two faults, in seconds.
    PAUSE = (0, 0.5)

    def __init__(self, scenario, draws):
        self.scenario, self.journal, self.draws = scenario, scenario.journal, draws
        self.faults = [self.slow, self.hang, self.kill, self.freeze, self.redeploy]
        self.workers = [scenario.start_worker(), scenario.start_worker()]

    def slow(self):
        # A batch sleeps in every attempt, so it would never get past a sleep beyond the deadline.
        delays = [{"sleep_ms": 100}]
        if not self.scenario.batch:
            delays += [{"sleep_ms": DEADLINE_MS + 500}, {"block_ms": DEADLINE_MS + 500}, {"fail": 2}]
        with self.journal.fault("slow"):
            for delay in delays:
                self.scenario.append(self.draws.choice(KEYS), **delay)

    def hang(self):
        worker = self._draw_working()
        with self.journal.fault("hang", worker.name):
            self.scenario.hang(worker)
            sleep(DEADLINE_MS / 1000 * self.draws.uniform(1.1, 1.8))
            worker.release()

    def kill(self):
        worker = self._draw_working()
        self._maybe_catch_in_handler(worker)
        with self.journal.fault("kill", worker.name):
            worker.kill()
        self.workers[self.workers.index(worker)] = self.scenario.start_worker()

    def freeze(self):
        worker = self._draw_working()
        is_caught = self._maybe_catch_in_handler(worker)
        with self.journal.fault("freeze", worker.name):
            worker.freeze()
            if is_caught:
                worker.release()
            sleep(DEADLINE_MS / 1000 * self.draws.uniform(0.5, 1.8))
            worker.thaw()

    def redeploy(self):
        old = self._draw_working()
        with self.journal.fault("redeploy", old.name):
            if self.draws.random() < 0.5:
                old.stop()
            self.workers[self.workers.index(old)] = self.scenario.start_worker()
            old.stop()

    def _draw_working(self):
        """Draws a worker, and waits until it gets events: a fault of an idle worker would show nothing."""
        worker = self.draws.choice(self.workers)
        self.scenario.wait_working(worker)
        return worker

    def _maybe_catch_in_handler(self, worker):
        if is_caught := self.draws.random() < 0.5:
            self.scenario.hang(worker)
        return is_caught


class ClusterFaults:
    #: The range of the time between two faults, in seconds.
    PAUSE = (0.5, 2.5)

    def __init__(self, scenario, draws):
        self.scenario, self.journal, self.cluster, self.draws = scenario, scenario.journal, scenario.cluster, draws
        self.faults = [self.kill_node, self.split, self.merge, self.reset]

    def kill_node(self):
        node = self.draws.choice(self.cluster.nodes)
        with self.journal.fault("kill node", node.name):
            node.kill()
            sleep(self.draws.uniform(0, 1.5))
            node.start()
            self.cluster.wait_whole()

    def split(self):
        self._change("split", self._segments)

    def merge(self):
        self._change("merge", lambda: mergeable(self._segments()))

    def reset(self):
        # A position beyond a token would skip events. A state that has a new event also has the previous reset.
        self.scenario.append(KEYS[0])
        to = max(0, min(segment["token"] for segment in self._segments()) - self.draws.randrange(1, 100))
        with self.journal.fault("reset", to):
            # The hook clears the table, but a fault may have disconnected all workers.
            self.cluster.change(f"/processors/{PROCESSOR}/reset", to={"position": to}, tables_cleared=True)

    def _segments(self):
        return self.scenario.processor()["segments"]

    def _change(self, kind, candidates):
        draw = self.draws.random()

        def attempt():
            segments = candidates()
            segment = segments[int(draw * len(segments))]["id"]
            with self.journal.fault(kind, segment):
                try:
                    self.cluster.change(f"/processors/{PROCESSOR}/{kind}", segment=segment)
                except Refused as refused:
                    # Until an operator's first split or merge, an automatic processor splits its segments itself.
                    if "is being split or merged" in str(refused) or "has no sibling" in str(refused):
                        return False
                    raise
            return True

        wait(f"a {kind} is accepted", attempt)
