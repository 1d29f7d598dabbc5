"""Waiting until a processor has caught up."""

import asyncio
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import patch

import pytest
from support import TIMEOUT, Working, causes, until

from evener import AsyncClient, Client, Delivery, EvenerError, Event, SetAside
from evener.api import Processor
from evener.caught_up import CaughtUpWait
from evener.testing import Node

type Wait = Callable[..., Processor]


@pytest.fixture
def wait(evener_node: Node, evener_client: Client, kind: str) -> Wait:
    async def wait_async(**options: Any) -> Processor:
        async with AsyncClient(evener_node.url) as client:
            return await client.caught_up("p", **options)

    def wait(**options: Any) -> Processor:
        return evener_client.caught_up("p", **options) if kind == "sync" else asyncio.run(wait_async(**options))

    return wait


def test_a_wait_waits_for_retries_and_fails_on_dead_sequences(evener_node, evener_client, wait):
    def handle(delivery):
        if delivery.event.subject != "good":
            raise SetAside("a bug") if delivery.event.subject == "dead" else ValueError("later")

    evener_client.append([Event("t", subject=subject) for subject in ["good", "retried", "dead"]])
    with Working("sync", evener_node.url, handle, create={"segments": 1, "retry": {"first": "1h"}}):
        until(lambda: len(causes(evener_client)) == 2)
        wait(position=1)
        with pytest.raises(EvenerError, match=r"position 2 within 0.3 s: p retries events: later.*EV0606"):
            wait(position=2, timeout=0.3)
        with pytest.raises(EvenerError, match=r"^p has 1 dead sequence: a bug.*EV0608") as dead:
            wait()
        assert "evener dead-letter list p" in dead.value.hint
        evener_client.admin.dead_letter_skip("p", all=True)
        assert wait()["name"] == "p"


def test_a_timeout_names_what_blocks_the_processor(evener_client: Client, wait: Wait) -> None:
    evener_client.admin.processor_create("p", remote=True)
    evener_client.admin.processor_pause("p")
    evener_client.append(Event("t"))
    with pytest.raises(EvenerError, match=r"position 1 within 0 s: p is paused.*EV0606") as paused:
        wait(timeout=0)
    assert "evener processor resume p" in paused.value.hint


def test_a_long_wait_keeps_its_position(evener_node: Node, evener_client: Client, wait: Wait) -> None:
    def handle(delivery: Delivery) -> None:
        if delivery.event.subject == "later":
            raise SetAside("not waited for")

    evener_client.admin.processor_create("p", remote=True)
    evener_client.append(Event("t", subject="first"))
    spy = patch.object(CaughtUpWait, "options", autospec=True, side_effect=CaughtUpWait.options)
    with spy as requests, ThreadPoolExecutor() as threads:
        waiting = threads.submit(wait)
        until(lambda: requests.call_count > 1)
        evener_client.append(Event("t", subject="later"))
        count = requests.call_count
        until(lambda: requests.call_count > count)
        evener_node.run("p", handle)
        assert waiting.result(TIMEOUT)["head"] == 2


def test_a_wait_leaves_a_node_that_freezes_during_a_request(evener_client: Client, evener_node: Node) -> None:
    with Node() as frozen, Client(frozen.url, evener_node.url) as client, ThreadPoolExecutor() as threads:
        for each in client, evener_client:
            each.admin.processor_create("p", remote=True)
        client.append(Event("t"))
        waiting = threads.submit(client.caught_up, "p", position=1, timeout=12)
        # A node that froze before the request would be noticed by the probe.
        time.sleep(0.5)
        frozen._process.send_signal(signal.SIGSTOP)
        evener_client.append(Event("t"))
        evener_node.run("p", id)
        assert waiting.result(TIMEOUT)["name"] == "p"
