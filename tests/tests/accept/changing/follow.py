"""Follows docs/build/changing.md in the current directory, under load: `follow.py CHECKOUT EVENER`.

A `diff` block changes orders.py, an `sh` block runs in Bash, and a `text` block must match its output. The results are
compared with the log after each `sh` block, and after each `start`, when two releases run side by side.
"""

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from urllib.request import urlopen

from load import TIMEOUT, Load
from oracle import Expected, check

from evener import Client

PROGRAM = Path("orders.py")
DONE = b"----- done -----\n"
#: What holds once the code of a section is changed. The items have both spellings until the reset.
DURING = {"Fix a handler": {"items": ("lamp", "LAMP")}}
#: What holds after the nth `sh` block of a section.
AFTER = {
    ("Fix a handler", 1): {"items": ("LAMP",)},
    ("Add a type to a process manager", 2): {"releases_returns": True},
    ("Rebuild a table without downtime", 1): {"has_quantity": True},
    ("Roll back", 1): {"has_quantity": False},
}
#: The `sh` blocks after which the load begins and ceases to return orders.
RETURNS = {("Add a type", 1): True, ("Roll back", 1): False}


class Shell:
    """One Bash, in which every command must succeed."""

    def __init__(self, evener: str):
        Path("evener").symlink_to(evener)
        env = {**os.environ, "PATH": f"{Path.cwd()}:{Path(sys.executable).parent}:{os.environ['PATH']}"}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self.bash = subprocess.Popen(["bash", "-e"], env=env, bufsize=0, start_new_session=True, **pipes)

    def run(self, command: str) -> str:
        print(f"$ {command}", flush=True)
        self.bash.stdin.write(f"{{ {command}\n}} </dev/null; echo ".encode() + DONE)
        output, deadline = b"", time.monotonic() + 2 * TIMEOUT
        while not output.endswith(DONE):
            is_ready = select.select([self.bash.stdout], [], [], max(deadline - time.monotonic(), 0))[0]
            more = is_ready and self.bash.stdout.read(65536)
            assert more, f"`{command}` has {'failed' if is_ready else 'timed out'}:\n{output.decode()}"
            output += more
        print(text := output.removesuffix(DONE).decode(), end="")
        return text

    def close(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self.bash.pid, signal.SIGKILL)
        self.bash.wait()


def blocks(page: str) -> Iterator[tuple[str, str, str]]:
    """Yields the heading, the language and the text of each code block."""
    for section in page.split("\n## "):
        for language, text in re.findall(r"^```(\S*)\n(.*?)^```", section, re.M | re.S):
            yield section.partition("\n")[0], language, text


def apply(diff: str) -> None:
    for hunk in diff.split("@@\n"):
        old, new = ("".join(line[1:] for line in hunk.splitlines(True) if line[0] != other) for other in "+-")
        program = PROGRAM.read_text()
        assert program.count(old) == 1, f"{PROGRAM} must have these lines once:\n{old}"
        PROGRAM.write_text(program.replace(old, new))


def wait_for_workers(wanted: int) -> None:
    """Waits until this many workers are connected. A release has one for each of its processors."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        with urlopen(f"{os.environ['EVENER_SERVER']}/metrics", timeout=TIMEOUT) as metrics:
            counts = re.findall(r"^evener_workers\{.*\} (\d+)", metrics.read().decode(), re.M)
        if sum(map(int, counts)) == wanted:
            return
        assert time.monotonic() < deadline, f"the processors have {counts} workers, and not {wanted} in all"
        time.sleep(0.1)


def paste(script: str, shell: Shell, load: Load, expected: Expected) -> str:
    """Runs the commands of a block with new events between them, and returns their output."""
    output = ""
    for command in re.split(r"\n(?=\w)", script.strip()):
        name, _, release = command.partition(" ")
        if name == "stop":
            load.remove(release)
        output += shell.run(command)
        if name == "start":
            load.add(release)
            wait_for_workers(2 * len(load.releases))
            load.wait_for(orders=15)
            check(load.client, expected)
        elif load.releases:
            load.wait_for(orders=2)
    return output


def follow(page: str, shell: Shell, load: Load) -> None:
    expected, output, steps = Expected(), "", []
    for heading, language, text in blocks(page):
        if language == "diff":
            apply(text)
            expected = expected._replace(**DURING.get(heading, {}))
        elif language == "sh":
            output = paste(text, shell, load, expected)
            steps.append(step := (heading, 1 + sum(earlier == heading for earlier, _ in steps)))
            expected = expected._replace(**AFTER.get(step, {}))
            load.returns = RETURNS.get(step, load.returns)
            load.wait_for(orders=5)
            check(load.client, expected)
        else:
            assert language == "text", f"{heading}: cannot run a block of `{language}`"
            assert re.search(".*".join(map(re.escape, text.strip().split("…"))), output), f"{heading} shows {text}"
    assert {*AFTER, *RETURNS} <= set(steps), f"the page has only the steps {steps}"
    written = {event.type for event in load.client.read()}
    assert written >= {f"order.{it}.v1" for it in ("placed", "paid", "settled", "expired", "returned")}, written


def main(checkout: Path, evener: str) -> None:
    shutil.copy(checkout / "examples/python/orders.py", PROGRAM)
    (log := Path("worker.log")).touch()
    with Client() as client, closing(Shell(evener)) as shell, closing(Load(client)) as load:
        try:
            follow((checkout / "docs/build/changing.md").read_text(), shell, load)
        finally:
            print(log.read_text())


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
