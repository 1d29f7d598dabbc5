"""Samples the memory, threads and open files of processes, and judges whether they level off."""

import re
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import NamedTuple

from control import Violation, say
from processes import Process, open_files

#: A process is judged if it has run for this long, in seconds. Before that, its caches and its allocator still fill.
JUDGED_AFTER = 20 * 60
#: The growth that is allowed between the second and the last quarter of a process's life.
MEMORY_SHARE, MEMORY_MIB, THREADS, SOCKETS = 0.1, 16, 4, 12
#: A node keeps up to 128 files open, and then closes them all. Their number has a bound, but no level.
FILES_MAX = 128 + 32
#: So do the handler threads of a worker, whose pool keeps its peak size: 2 processors, 5 nodes and 16 credits.
HANDLERS_MAX = 2 * 5 * 16
#: The name that a worker gives those threads.
HANDLER = "soak-handler"


class Sample(NamedTuple):
    seconds: float
    #: Without the pages of files, such as the binary's.
    memory_mib: float
    #: Without the handler threads.
    threads: int
    #: All descriptors that are not files.
    sockets: int
    files: int
    handlers: int = 0


def judge(name: str, samples: list[Sample]) -> str | None:
    """Fails at a leak. Returns the levels of a process, or None if it has not run long enough to tell."""
    began, life = samples[0].seconds, samples[-1].seconds - samples[0].seconds
    if life < JUDGED_AFTER:
        return None
    second = [it for it in samples if life / 4 <= it.seconds - began < life / 2]
    last = [it for it in samples if it.seconds - began >= life * 3 / 4]
    second, last = _working(second), _working(last)
    allowed = {"memory_mib": MEMORY_MIB + MEMORY_SHARE * median(it.memory_mib for it in second)}
    levels = []
    for field, growth_max in (allowed | {"threads": THREADS, "sockets": SOCKETS}).items():
        before, after = (median(getattr(it, field) for it in quarter) for quarter in (second, last))
        levels.append(f"{field} {before:.0f} -> {after:.0f}")
        if after - before > growth_max:
            raise Violation(f"{name} leaks: {levels[-1]} in {life / 120:.0f} minutes")
    if (files := max(it.files for it in samples)) > FILES_MAX:
        raise Violation(f"{name} leaks: it had {files} files open")
    if (handlers := max(it.handlers for it in samples)) > HANDLERS_MAX:
        raise Violation(f"{name} leaks: it had {handlers} threads for handlers")
    peaks = f"{files} files" + (f" and {handlers} handler threads" if handlers else "")
    return f"{name} in {life / 60:.0f} minutes: {', '.join(levels)}, at most {peaks}"


def _working(samples: list[Sample]) -> list[Sample]:
    """Leaves out the pauses between backups, which have one thread. They shrink as the log grows, which is no leak."""
    return [it for it in samples if it.threads > 1] or samples


def _is_handler(thread: Path) -> bool:
    # The thread may have ended.
    with suppress(OSError):
        return (thread / "comm").read_text().strip() == HANDLER
    return False


class Resources:
    def __init__(self, file: Path) -> None:
        self._file, self._began = file, time.monotonic()
        self.samples: dict[Process, list[Sample]] = defaultdict(list)
        file.write_text(f"name,pid,{','.join(Sample._fields)}\n")

    def sample(self, processes: list[Process]) -> None:
        with self._file.open("a") as file:
            for process in processes:
                # A process that has just exited has no status, or one without memory.
                with suppress(OSError, KeyError):
                    sample = self._measure(process.pid)
                    self.samples[process].append(sample)
                    print(process.name, process.pid, *sample, sep=",", file=file)

    def report(self) -> tuple[list[Process], list[str]]:
        """Prints the levels of the processes that have run long enough. Returns those that are level, and the leaks."""
        level, leaks = [], []
        for process, samples in self.samples.items():
            try:
                if text := judge(process.name, samples):
                    say(text)
                    level.append(process)
            except Violation as leak:
                say(str(leak))
                leaks.append(str(leak))
        return level, leaks

    def _measure(self, pid: int) -> Sample:
        status = dict(re.findall(r"(?m)^(\w+):\s+(\d+)", Path(f"/proc/{pid}/status").read_text()))
        memory = (int(status["RssAnon"]) + int(status["VmSwap"])) / 1024
        targets = open_files(pid)
        files = sum(target.startswith("/") for target in targets)
        seconds = time.monotonic() - self._began
        handlers = sum(map(_is_handler, Path(f"/proc/{pid}/task").iterdir()))
        threads = int(status["Threads"]) - handlers
        return Sample(round(seconds, 1), round(memory, 1), threads, len(targets) - files, files, handlers)
