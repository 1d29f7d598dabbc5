"""The health check of a client's workers."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import TIMEOUT, Working, until

from evener import AsyncClient, Client, Delivery, EvenerError, Event
from evener.testing import Node


def test_a_client_without_workers_is_not_healthy(evener_node: Node, evener_client: Client) -> None:
    evener_client.head()
    with pytest.raises(EvenerError, match="EV0300"):
        evener_client.work("missing", id, create=False)
    assert not evener_client.is_healthy()
    assert AsyncClient(evener_node.url).is_healthy() is False


def test_a_worker_is_healthy_until_it_has_lost_its_last_node(evener_node: Node, kind: str, caplog) -> None:
    with Node() as other, Client(other.url) as admin:
        admin.admin.processor_create("p", remote=True)
        with Working(kind, f"{evener_node.url},{other.url}", id) as working:
            until(lambda: working.listed() and admin.admin.cluster_status().get("workers"))
            until(working.client.is_healthy)
            other.close()
            until(lambda: any("is not connected" in message for message in caplog.messages))
            until(working.client.is_healthy)
            evener_node.close()
            until(lambda: not working.client.is_healthy())


def test_a_worker_that_stops_is_not_healthy(evener_node: Node, evener_client: Client, kind: str) -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    async def handle(_: Delivery) -> None:
        has_begun.set()
        await asyncio.to_thread(may_end.wait, TIMEOUT)

    evener_client.append(Event("t"))
    with Working(kind, evener_node.url, handle, create={"deadline": "5m"}) as working:
        assert has_begun.wait(TIMEOUT) and working.client.is_healthy()
        working.stop()
        until(lambda: not working.client.is_healthy())
        may_end.set()


def test_each_worker_of_a_client_counts_until_it_has_ended(evener_node: Node) -> None:
    has_begun, may_end, stop = threading.Event(), threading.Event(), threading.Event()

    def handle(_: Delivery) -> None:
        has_begun.set()
        may_end.wait(TIMEOUT)

    with ThreadPoolExecutor() as threads, Client(evener_node.url) as client:
        client.append(Event("t"))
        threads.submit(client.work, "steady", id)
        until(client.is_healthy)
        ending = threads.submit(client.work, "ending", handle, stop=stop)
        assert has_begun.wait(TIMEOUT) and client.is_healthy()
        stop.set()
        assert not client.is_healthy()
        may_end.set()
        ending.result(TIMEOUT)
        until(client.is_healthy)
