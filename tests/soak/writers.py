"""The load: each writer has its own streams, tells the model what it sends, and repeats it until it is acknowledged."""

import time
import uuid
from collections import Counter
from random import Random

from api import ANSWER_TIMEOUT, Api, Refused
from control import require, wait
from ledger import Entry, Event, Ledger
from model import Model

#: The share of the acknowledged appends that are sent once more.
REPEATED = 0.03


class Writer:
    """Appends small batches to one context."""

    def __init__(self, name: str, model: Model, ledger: Ledger, api: Api, seed: int) -> None:
        self._name, self._model, self._ledger, self._api = name, model, ledger, api
        self._random = Random(f"{seed}/{name}")
        self._revisions: Counter[str] = Counter()

    def step(self) -> None:
        # A single stream always has events that are not dropped, so its revisions continue.
        self._append(self._expect(self._name, "seen"))

    def _expect(self, stream: str, kind: str, tag: str | None = None) -> list[Entry]:
        entries = []
        for _ in range(self._random.randint(1, 3)):
            key, secret = f"{stream}.{self._revisions[stream]}", f"canary-{self._random.getrandbits(64):016x}"
            padding = self._random.randbytes(self._random.choice([10, 100, 600])).hex()
            data = {"key": key, "cents": self._random.randrange(10_000), "secret": secret, "padding": padding}
            event: Event = {"id": key, "source": "/soak", "type": kind, "subject": stream, "data": data}
            event |= {"note": secret} | ({"tags": tag} if tag else {})
            entries.append(self._ledger.expect(event, self._revisions[stream], time.time()))
            self._revisions[stream] += 1
        return entries

    def _append(self, entries: list[Entry]) -> None:
        first, head = entries[0], self._ledger.head
        body = {"context": self._ledger.context, "events": [entry.event for entry in entries]}
        if self._random.random() < 0.5:
            body["expect"] = [
                {"stream": first.event["subject"], "revision": first.revision - 1 if first.revision else "none"}
            ]
        tally = self._model.tally
        for repetition in range(1 + (self._random.random() < REPEATED)):
            try:
                answer = self._api.post("/events", body, ANSWER_TIMEOUT)
            except Refused as refusal:
                # An outage was longer than the retention period. A read tells where the stubs are.
                if "EV0112" not in refusal.text or time.time() < first.not_before + self._ledger.period:
                    raise
                return
            self._ledger.acknowledge(entries, answer["first"], head, time.time())
            tally.add("appends repeated after their answer" if repetition else "appends acknowledged")
            tally.add("appends repeated after an unknown outcome", self._api.unknown_outcomes)


class Depositor(Writer):
    """Appends deposits, each of which must get a receipt and reach the mirror."""

    def step(self) -> None:
        entries = self._expect(f"{self._name}-{self._random.randrange(20)}", "deposited")
        for entry in entries:
            event = entry.event
            data = {"key": f"receipt-{event['id']}", "cents": event["data"]["cents"]}
            receipt = {"type": "receipted", "subject": f"receipts-{event['subject']}", "data": data}
            self._model.bank.expect(receipt, entry.revision, entry.not_before)
            self._model.mirror.expect(event, entry.revision, entry.not_before)
        self._append(entries)


class Eraser(Writer):
    """Appends personal data, and erases some of it. Both happen in one thread, so an erasure's events are known."""

    #: The share of the steps that erase.
    ERASING = 0.05
    TARGETS = ("stream", "tag", "position")
    _erasures = 0

    def step(self) -> None:
        # New streams and tags keep coming, so that old chunks keep events that are not erased.
        newest = self._ledger.head // 20
        stream, tag = (self._random.randint(max(newest - 5, 0), newest) for _ in range(2))
        self._append(self._expect(f"{self._name}-{stream}", "registered", f"household={tag}"))
        if self._random.random() < self.ERASING:
            self._erase(self.TARGETS[self._erasures % len(self.TARGETS)])
            self._erasures += 1

    def _erase(self, target: str) -> None:
        def value_of(entry: Entry) -> object:
            return {"stream": entry.event["subject"], "tag": entry.event["tags"], "position": entry.position}[target]

        entries = self._ledger.entries()
        value = value_of(self._random.choice(entries))
        selected = [entry for entry in entries if value_of(entry) == value]
        for entry in selected:
            entry.erasure_ordered = min(entry.erasure_ordered, time.time())
        body = {"context": self._ledger.context, target: value, "reason": "soak", "operation": str(uuid.uuid4())}

        def hidden() -> dict[str, object] | None:
            answer: dict[str, object] = self._api.post("/erasures", body)
            return None if answer["stage"] == "hiding" else answer

        answer = wait(f"{target} {value} is hidden", hidden)
        require(answer["events"] == len(selected), f"{target} {value} has {len(selected)} events, but: {answer}")
        for entry in selected:
            entry.erasure_confirmed = min(entry.erasure_confirmed, time.time())
        self._model.tally.add(f"erasures by {target}")
