"""Counts what has taken effect, so that no check passes without running."""

import threading
from collections import Counter
from collections.abc import Iterable

from control import require


class Tally:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: Counter[str] = Counter()

    def add(self, kind: str, count: int = 1) -> None:
        with self._lock:
            self._counts[kind] += count

    def __getitem__(self, kind: str) -> int:
        return self._counts[kind]

    def table(self) -> str:
        with self._lock:
            return "\n".join(f"{count:10,}  {kind}" for kind, count in sorted(self._counts.items()))

    def require(self, kinds: Iterable[str]) -> None:
        missing = [kind for kind in kinds if self[kind] <= 0]
        require(not missing, f"the run proves too little, because these never happened: {', '.join(missing)}")
