"""What commands and events cost in system calls, which does not depend on the machine's speed."""

import shutil
import socket
import subprocess
import sys
from itertools import pairwise
from statistics import median

import pytest
from support import TIMEOUT, Working, until

from evener import Event
from evener.worker import runs

COMMANDS = """
import os, sys, evener
with evener.Client(sys.argv[1]) as client:
    for n in range(100):
        client.append([evener.Event("t", {"n": n}, f"s{n}") for _ in range(20)])
    for n in range(100):
        os.getppid()
        client.decide(lambda _: evener.Event("t"), stream=f"s{n}")
    os.getppid()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="strace exists only on Linux")
def test_a_warm_command_makes_at_most_seven_system_calls_besides_getpid_on_its_own_thread(evener_node, tmp_path):
    assert shutil.which("strace"), "strace is not on PATH; install it, for example with `.ci/install basics`"
    trace = tmp_path / "trace"
    command = ["strace", "-f", "-qq", "-o", trace, sys.executable, "-c", COMMANDS, evener_node.url]
    subprocess.run(command, check=True, timeout=5 * TIMEOUT)
    calls = [line.split()[:2] for line in trace.read_text().splitlines() if "resumed>" not in line]
    marks = [at for at, (_, name) in enumerate(calls) if name.startswith("getppid")]
    commands = [calls[begin + 1 : end] for begin, end in pairwise(marks)]
    # The median leaves out the first command, and those that a timer of the client or a busy machine interrupts.
    # The check for a fork calls `getpid`, which does no I/O and never waits.
    assert median(sum(not name.startswith("getpid") for _, name in command) for command in commands) <= 7
    assert median(sum(thread != calls[0][0] for thread, _ in command) for command in commands) == 0


@pytest.fixture
def writes(monkeypatch):
    """The writes to all sockets, including those that wake an event loop."""
    writes = []

    def counted(name):
        call = getattr(socket.socket, name)
        return lambda *arguments: writes.append(name) or call(*arguments)

    for name in "send", "sendall", "sendmsg":
        monkeypatch.setattr(socket.socket, name, counted(name))
    return writes


@pytest.fixture
def patient(monkeypatch):
    """Keeps a worker from taking the pauses of an overloaded machine for slow handlers."""
    start = runs.Runs.start

    def start_patiently(self, message):
        message.begin_within_ms = 500
        start(self, message)

    monkeypatch.setattr(runs.Runs, "start", start_patiently)
    monkeypatch.setattr(runs, "_elapsed", lambda _: 0)


def test_a_warm_command_writes_twice(evener_client, writes):
    for n in range(101):
        if n == 1:
            writes.clear()
        evener_client.decide(lambda _: Event("t"), stream=f"s{n}")
    assert len(writes) == 200


def test_a_worker_writes_at_most_once_for_eight_events_of_a_backlog(kind, evener_node, evener_client, writes, patient):
    for batch in range(10):
        evener_client.append([Event("t", subject=f"s{batch}-{n}") for n in range(1000)])
    handled = []
    writes.clear()
    with Working(kind, evener_node.url, handled.append, create=True):
        until(lambda: len(handled) >= 10_000)
    assert len(writes) <= 10_000 / 8
