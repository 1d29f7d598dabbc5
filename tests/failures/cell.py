"""One cell of the matrix: a deployment, its events, its faults, and the checks that all cells share."""

import itertools
import json
import re
import shutil
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from deployment import Deployment
from journal import Journal, violations
from suite import processes

PROCESSOR = "/processors/steps"
#: With eight segments, each has some keys, and fewer than the 20 or more failing sequences that would pause it.
KEYS = [f"key-{number:02}" for number in range(32)]
#: The time for which a finding may trail the behaviour that it describes, in seconds.
FINDING_DELAY = 10
#: The findings about failed work.
EVENT_CODES = ["dead-sequences", "sequences-failing", "event-crashes", "handler-hung"]
CODES = [*EVENT_CODES, "place-failing", "worker-hung", "outage", "segments-stalled"]
ACTOR_LISTS = ["coordinators", "workers"]


class Cell:
    """Stops all its processes at the end of its `with` block, and keeps its files if the block has failed."""

    def __init__(self, kind):
        self.kind, self.folder = kind, Path(tempfile.mkdtemp(prefix=f"evener-failures-{kind}-"))
        self._cleanup = ExitStack()
        self.cluster = Deployment(kind, self.folder, self._cleanup)
        self.journal = Journal(self.folder / "journal.ndjson")
        #: The key of each appended event, by position.
        self.events = {}
        #: The segment and the first place of each key.
        self.segment_of, self.place_of = {}, {}
        #: What must hold throughout: the codes of wrong findings, the services that may crash and how often in all,
        #: the keys that may die, and whether each place keeps its share of the segments.
        self.forbidden, self.may_crash, self.crashes_max, self.may_die, self.keeps_shares = [], [], None, [], False
        self._shares, self._wrong_findings, self._ids = None, [], itertools.count()
        self.repair()

    def __enter__(self):
        return self

    def __exit__(self, kind, error, traceback):
        keeps_files = error is not None and not isinstance(error, InterruptedError)
        with self._cleanup:
            if keeps_files:
                error.add_note(f"the logs and the journal are in {self.folder}")
                self._save_state()
        if not keeps_files and "EVENER_KEEP" not in processes.ENVIRONMENT:
            shutil.rmtree(self.folder)

    def _save_state(self):
        # The failure of the cell matters more than this one.
        with suppress(Exception):
            paths = ["/health", "/status/cluster", PROCESSOR, f"{PROCESSOR}/dead-letters"] if self.events else []
            (self.folder / "state.json").write_text(json.dumps({it: self.cluster.get(it) for it in paths}, indent=1))

    def start(self, segments=8, concurrency=1, workers=3, settings=(), **declaration):
        """Deploys the processor, and lets each key have one good event. An option that is None is not stated."""
        stated = {} if segments is None else {"segments": segments}
        self.cluster.deploy(stated | declaration, concurrency, workers, settings)

        def is_balanced():
            shares = self.cluster.shares().values()
            if len(shares) == 1:
                shares = [member["segments"] for member in self.cluster.get("/status/cluster")["members"]]
            return sum(shares) == len(self.segments()) and max(shares) - min(shares) <= 1

        self.wait("the segments are balanced", is_balanced)
        self.append(*KEYS)
        self.wait_caught_up()
        for line in self.journal.lines(what="end"):
            self.segment_of[line["key"]], self.place_of[line["key"]] = line["segment"], line["place"]

        def whole_shares():
            # A segment that is moving between nodes is in no worker's share.
            shares = self.cluster.shares()
            return sum(shares.values()) == len(self.cluster.get(PROCESSOR)["segments"]) and shares

        self._shares = self.wait("every segment has a place", whole_shares)

    def set(self, rules):
        """Replaces the control file."""
        draft = self.folder / "control.new"
        draft.write_text(json.dumps(rules))
        draft.replace(self.folder / "control.json")

    def repair(self):
        self.set({})

    def command(self, verb, **fields):
        self.cluster.change(f"{PROCESSOR}/{verb}", **fields)

    def append(self, *keys):
        """Appends an event for each key, and returns the position of the first."""
        events = [{"id": str(next(self._ids)), "source": "/failures", "type": "step", "subject": key} for key in keys]
        first = self.cluster.append(events)
        # Other threads iterate over the old value.
        self.events = self.events | dict(enumerate(keys, first))
        return first

    @contextmanager
    def load(self, keys=KEYS):
        """Appends two events per second while this block runs, for each key in turn."""
        done = threading.Event()

        def append():
            due = time.monotonic()
            for key in itertools.cycle(keys):
                self.append(key)
                due += 0.5
                if done.wait(due - time.monotonic()):
                    return

        with ThreadPoolExecutor(1) as thread:
            appending = thread.submit(append)
            try:
                yield
            finally:
                done.set()
            appending.result()

    def segments(self):
        return {segment["id"]: segment for segment in self.cluster.get(PROCESSOR)["segments"]}

    def dead(self):
        """Returns the keys whose sequences are dead."""
        return {it["sequence"] for it in self.cluster.get(f"{PROCESSOR}/dead-letters") if it["state"] == "dead"}

    def findings(self):
        return [finding for finding in self.cluster.get("/health")["findings"] if finding["code"] in CODES]

    def check_invariants(self):
        crashes = self.cluster.crashes()
        assert set(crashes) <= {it.name for it in self.may_crash}, f"unplanned crashes: {crashes}"
        assert self.crashes_max is None or sum(crashes.values()) <= self.crashes_max, f"too many crashes: {crashes}"
        if self._shares is None:
            return
        dead = self.dead() - {*self.may_die}
        assert not dead, f"good sequences are dead: {sorted(dead)}"
        if self.keeps_shares:
            shares = self.cluster.shares()
            assert shares == self._shares, f"segments have moved: from {self._shares} to {shares}"
        for finding in self.findings():
            if finding["code"] in self.forbidden:
                self.note_wrong_finding(f"{finding['code']} is reported: {finding['message']}")

    def note_wrong_finding(self, text):
        """Makes the cell fail at its end, so that a wrong finding does not hide wrong behaviour."""
        if text not in self._wrong_findings:
            self._wrong_findings.append(text)

    def wait(self, what, condition, progress=lambda: None, within=None):
        """Waits as `processes.wait` does, and checks the invariants. `within` is a time that the product promises."""
        began = time.monotonic()

        def checked():
            is_late = within is not None and time.monotonic() - began > within
            self.check_invariants()
            result = condition()
            assert result or not is_late, f"not within {within} s: {what}"
            return result

        return processes.wait(what, checked, progress if within is None else time.monotonic)

    def observe(self, seconds, until=lambda: False):
        """Checks the invariants for some time, to show that something does not happen."""
        end = time.monotonic() + seconds
        self.wait(f"{seconds} s have passed", lambda: until() or time.monotonic() > end)

    def expect(self, codes, blame, within=FINDING_DELAY, **texts):
        """Expects a finding with one of the codes. Each of `texts` lists the patterns that a field must contain."""
        seen = []

        def is_reported():
            for finding in self.findings():
                if (fields := {name: finding.get(name) for name in ("code", "blame", *texts)}) not in seen:
                    seen.append(fields)
            return any(it["code"] in codes and it["blame"] == blame and has_texts(it, texts) for it in seen)

        self.observe(within, until=is_reported)
        if not is_reported():
            self.note_wrong_finding(f"no {' or '.join(codes)} with blame {blame} and {texts}, only {seen}")

    def expect_actors(self, what, condition, within=FINDING_DELAY):
        """Expects `GET /actors` to name a culprit. `condition` gets all coordinators and all segment workers."""
        seen = []

        def is_named():
            nodes = self.cluster.get("/actors")
            seen[:] = [[{**it, "node": of["node"]} for of in nodes for it in of[rows]] for rows in ACTOR_LISTS]
            return condition(*seen)

        self.observe(within, until=is_named)
        if not condition(*seen):
            self.note_wrong_finding(f"the actors do not show that {what}: {seen}")

    def wait_handled(self, keys=KEYS, skipped=()):
        """Waits until the events that these keys have by now are handled."""
        wanted = {position for position, key in self.events.items() if key in keys} - {*skipped}

        def missing():
            return wanted - {line["position"] for line in self.journal.lines(what="end")}

        self.wait(f"the events of {len(keys)} keys are handled", lambda: not missing(), missing)

    def wait_caught_up(self):
        head, state = max(self.events) + 1, {}

        def is_caught_up():
            processor = self.cluster.get(PROCESSOR)
            state.update(tokens=[it["token"] for it in processor["segments"]], aside=processor["set_aside"]["letters"])
            # A token passes the events of a parked sequence, which still count as lag.
            state["lag"] = sum(it["lag_events"] for it in processor["segments"])
            return min(state["tokens"]) >= head and state["aside"] == state["lag"] == 0

        try:
            self.wait("the processor has caught up, with nothing set aside", is_caught_up, lambda: dict(state))
        except AssertionError as error:
            raise AssertionError(f"{error}; {len(self.dead())} sequences are dead") from None

    def check_recovery(self, skipped=()):
        """Checks that all events are handled in order, further ones too, and that the findings were right and end."""
        self.wait_caught_up()
        self.append(*KEYS)
        self.wait_caught_up()
        wrong = violations(self.events, self.journal.lines(), skipped)
        assert not wrong, f"events are lost or out of order, in {len(wrong)} cases: {wrong[:5]}"
        self.may_die = []
        self.wait("no finding is left", lambda: not self.findings())
        assert not self._wrong_findings, f"only the findings are wrong: {'; '.join(self._wrong_findings)}"


def has_texts(finding, texts):
    return all(re.search(pattern, finding.get(name) or "") for name, patterns in texts.items() for pattern in patterns)
