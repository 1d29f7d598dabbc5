"""SIGTERM and SIGINT, in programs of their own."""

import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest
from support import TIMEOUT, until

from evener import Event

#: Its handlers run until they read a line.
PROGRAM = """
import asyncio, os, signal, sys, threading
from evener import AsyncClient, Client

signal.signal(signal.SIGINT, signal.default_int_handler)
kind, url = sys.argv[1:]
say = lambda text: print(text, flush=True)

def handle(delivery):
    say("begun")
    sys.stdin.readline()
    say("ended")

async def main():
    async with AsyncClient(url) as client:
        await asyncio.gather(client.work("p", lambda it: asyncio.to_thread(handle, it)), client.work("idle", id))

{setup}
before = [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)]
try:
    if kind == "sync":
        threading.Thread(target=Client(url).work, args=("idle", id)).start()
        Client(url).work("p", handle)
    else:
        asyncio.run(main())
except KeyboardInterrupt:
    assert kind == "asyncio", "`asyncio.run` has a handler of its own"
assert before == [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)]
"""


@contextmanager
def handling(kind, node, client, setup="", program=PROGRAM):
    """Yields a program whose handler has begun."""
    client.append(Event("t", subject="s"))
    command = [sys.executable, "-c", program.format(setup=setup), kind, node.url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "begun\n"
            yield process
        finally:
            process.kill()


def has_stopped(process, timeout):
    try:
        process.wait(timeout)
    except subprocess.TimeoutExpired:
        return False
    return True


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_lets_handlers_finish_and_ends_all_workers(evener_node, evener_client, kind, number):
    with handling(kind, evener_node, evener_client) as process:
        process.send_signal(number)
        assert not has_stopped(process, 0.3)
        assert (process.communicate("\n", TIMEOUT)[0], process.returncode) == ("ended\n", 0)
    assert evener_client.caught_up("p", timeout=TIMEOUT)["set_aside"]["letters"] == 0


def test_a_second_signal_ends_the_process(evener_node, evener_client, kind):
    with handling(kind, evener_node, evener_client) as process:
        process.terminate()
        # Two signals count as one if the first is still pending. A worker that has got it is no longer listed.
        until(lambda: all(it["processor"] != "p" for it in evener_client.admin.cluster_status().get("workers", [])))
        assert not has_stopped(process, 0.3)
        process.terminate()
        assert process.wait(TIMEOUT) == -signal.SIGTERM


def test_sigterm_ends_a_program_that_goes_on_after_its_work(evener_node, evener_client):
    program = PROGRAM.replace('client.work("idle", id))', "asyncio.Event().wait())")
    with handling("asyncio", evener_node, evener_client, program=program) as process:
        process.terminate()
        assert (process.communicate("\n", TIMEOUT)[0], process.returncode) == ("ended\n", -signal.SIGTERM)


def test_a_handler_of_the_program_stays_and_may_exit(evener_node, evener_client):
    setup = "signal.signal(signal.SIGTERM, lambda *_: (say('own'), sys.exit(3)))"
    program = PROGRAM.replace(".start()", "")
    with handling("sync", evener_node, evener_client, setup, program) as process:
        process.terminate()
        assert process.stdout.readline() == "own\n"
        assert (process.communicate("\n", TIMEOUT)[0], process.returncode) == ("ended\n", 3)
    assert evener_client.caught_up("p", timeout=TIMEOUT)["set_aside"]["letters"] == 0


def test_a_forked_child_can_be_terminated(evener_node, evener_client):
    setup = """
def handle(delivery):
    if (child := os.fork()) == 0:
        os.kill(os.getpid(), signal.SIGTERM)
        os._exit(0)
    say("begun" if os.WIFSIGNALED(os.waitpid(child, 0)[1]) else "the child ignored it")
"""
    with handling("sync", evener_node, evener_client, setup):
        pass
