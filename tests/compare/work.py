"""A worker, or its inserts without Evener. The first argument is `sync` or `asyncio`, and the others are one of:

    plain SERVER PROCESSOR
    manager SERVER PROCESSOR
    projection DATABASE CONNECTIONS SERVER PROCESSOR
    inserts DATABASE CONNECTIONS

For each line of stdin, `inserts` runs for that many seconds and prints its rate.
"""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import psycopg

from evener import AsyncClient, Client, Delivery, Event, Process, aggregate

IS_ASYNC, HANDLER, ARGUMENTS = sys.argv[1] == "asyncio", sys.argv[2], sys.argv[3:]
INSERT = "INSERT INTO steps (position, subject, cents) VALUES (%s, %s, %s)"


@aggregate(types=["counted"])
@dataclass
class Total:
    cents: int = 0

    def evolve(self, event: Event) -> None:
        self.cents += event.data["cents"]


def plain(delivery: Delivery) -> None:
    pass


def manager(process: Process[Total]) -> None:
    process.record(Event("counted", {"cents": process.event.data["cents"]}))


def projection(delivery: Delivery) -> Any:
    """Returns an awaitable with asyncio."""
    event = delivery.event
    return delivery.transaction.execute(INSERT, [event.position, event.subject, event.data["cents"]])


def work() -> None:
    server, processor = ARGUMENTS[-2:]
    handler: Any = {"plain": plain, "manager": manager, "projection": projection}[HANDLER]
    options: Any = {"manager": {"aggregate": Total}, "projection": {"database": ARGUMENTS[0]}}.get(HANDLER, {})

    async def handle(delivery: Delivery) -> None:
        if result := handler(delivery):
            await result

    async def work_async() -> None:
        await AsyncClient(server).work(processor, handle, types=["paid"], **options)

    if IS_ASYNC:
        asyncio.run(work_async())
    else:
        Client(server).work(processor, handler, types=["paid"], **options)


def inserts(url: str, count: int) -> None:
    def insert(connection: psycopg.Connection[Any]) -> int:
        done = 0
        while time.monotonic() < begun + float(seconds):
            with connection.transaction():
                connection.execute(INSERT, [done, f"account-{done}", 1])
            done += 1
        return done

    connections, threads = [psycopg.connect(url, autocommit=True) for _ in range(count)], ThreadPoolExecutor(count)
    while seconds := sys.stdin.readline():
        begun = time.monotonic()
        print(sum(threads.map(insert, connections)) / (time.monotonic() - begun), flush=True)


async def inserts_async(url: str, count: int) -> None:
    async def insert(connection: psycopg.AsyncConnection[Any]) -> int:
        done = 0
        while time.monotonic() < begun + float(seconds):
            async with connection.transaction():
                await connection.execute(INSERT, [done, f"account-{done}", 1])
            done += 1
        return done

    connections = [await psycopg.AsyncConnection.connect(url, autocommit=True) for _ in range(count)]
    while seconds := sys.stdin.readline():
        begun = time.monotonic()
        print(sum(await asyncio.gather(*map(insert, connections))) / (time.monotonic() - begun), flush=True)


if HANDLER != "inserts":
    work()
elif IS_ASYNC:
    asyncio.run(inserts_async(ARGUMENTS[0], int(ARGUMENTS[1])))
else:
    inserts(ARGUMENTS[0], int(ARGUMENTS[1]))
