"""The Python worker of the conformance suite. Its argument is `sync` or `asyncio`, and variables configure it."""

import asyncio
import json
import logging
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from evener import AsyncClient, Batch, Cancelled, Client, Delivery, Event, Reset, Retry, Sqlite

NAME = os.environ.get("EVENER_WORKER") or str(os.getpid())
DATABASE = os.environ.get("WORKER_DATABASE") or None
IS_SQLITE = DATABASE is not None and DATABASE.startswith("sqlite:")
TABLE = os.environ.get("WORKER_TABLE") or "steps"
MARK = "?" if IS_SQLITE else "%s"
HANG = os.environ.get("WORKER_HANG")
HANG_INTERVAL = 0.02
JOURNAL_PATH = os.environ.get("WORKER_JOURNAL")
JOURNAL = os.open(JOURNAL_PATH, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644) if JOURNAL_PATH else None

Call = Delivery | Batch
Statement = tuple[str, list[Any]]


def handle(call: Call) -> None:
    with journalled(call):
        while is_hanging():
            time.sleep(HANG_INTERVAL)
        sleep, block = waits(call)
        if sleep and call.wait_cancelled(sleep):
            raise Cancelled
        if block:
            time.sleep(block)
        if DATABASE:
            call.transaction.execute(*insert(call))
        finish(call)


async def handle_async(call: Call) -> None:
    with journalled(call):
        while is_hanging():
            await asyncio.sleep(HANG_INTERVAL)
        sleep, block = waits(call)
        if sleep:
            with call.interruptible():
                await asyncio.sleep(sleep)
        if block:
            await asyncio.sleep(block)
        if DATABASE:
            await call.transaction.execute(*insert(call))
        finish(call)


def before_replay(reset: Reset) -> Any:
    """Returns an awaitable with asyncio."""
    return reset.transaction.execute(f"DELETE FROM {TABLE} WHERE position >= {MARK}", [reset.start])


def events_of(call: Call) -> list[Event]:
    return call.events if isinstance(call, Batch) else [call.event]


def is_hanging() -> bool:
    return bool(HANG) and os.path.exists(HANG)


def waits(call: Call) -> tuple[float, float]:
    """Returns the seconds to sleep and to block."""
    if isinstance(call, Batch):
        return sum(event.data.get("sleep_ms", 0) for event in call.events) / 1000, 0
    data = call.event.data if call.attempt == 1 else {}
    return data.get("sleep_ms", 0) / 1000, data.get("block_ms", 0) / 1000


def insert(call: Call) -> Statement:
    events = events_of(call)
    if isinstance(call, Batch) and not IS_SQLITE:
        # psycopg converts each parameter in Python, so one parameter is faster than a thousand.
        rows = json.dumps([{"position": it.position, "key": it.subject, "n": it.data["n"]} for it in events])
        source = "json_to_recordset(%s::json) AS rows (position bigint, key text, n bigint)"
        return f"INSERT INTO {TABLE} (position, key, n, worker) SELECT position, key, n, %s FROM {source}", [NAME, rows]
    marks = ", ".join([f"({MARK}, {MARK}, {MARK}, {MARK})"] * len(events))
    values = [value for event in events for value in (event.position, event.subject, event.data["n"], NAME)]
    return f"INSERT INTO {TABLE} (position, key, n, worker) VALUES {marks}", values


def finish(call: Call) -> None:
    if isinstance(call, Batch):
        return
    data = call.event.data
    if data.get("crash"):
        os._exit(1)
    if call.attempt <= data.get("fail", 0):
        if "retry_after_ms" in data:
            raise Retry("planned", after=data["retry_after_ms"] / 1000)
        raise RuntimeError("planned")
    if "emit_bytes" in data and not DATABASE:
        call.emit(Event("big", "x" * data["emit_bytes"]))


@contextmanager
def journalled(call: Call) -> Iterator[None]:
    if isinstance(call, Delivery) and "extend_ms" in call.event.data:
        call.extend(call.event.data["extend_ms"] / 1000)
    journal("begin", call)
    try:
        yield
    except Exception as error:
        journal("cancelled" if isinstance(error, Cancelled) else "failed", call)
        raise
    journal("end", call)


def journal(what: str, call: Call) -> None:
    if JOURNAL is None:
        return
    remaining = call.remaining
    shared = {
        "what": what,
        "worker": NAME,
        "segment": call.segment,
        "mask": call.mask,
        "epoch": call.epoch,
        "attempt": call.attempt,
        "replaying": call.replaying,
        "deadline_ms": None if remaining is None else int(remaining * 1000),
        "at_us": time.time_ns() // 1000,
    }
    lines = (json.dumps({**shared, "position": it.position, "key": it.subject}) + "\n" for it in events_of(call))
    os.write(JOURNAL, "".join(lines).encode())


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(message)s")
    processor, batch = os.environ["WORKER_PROCESSOR"], int(os.environ.get("WORKER_BATCH") or 1)
    create = {"types": ["step"], **json.loads(os.environ.get("WORKER_CREATE") or "{}")}
    options = {
        "create": create,
        "types": create["types"],
        "database": Sqlite(DATABASE.removeprefix("sqlite:")) if IS_SQLITE else DATABASE,
        "before_replay": before_replay if DATABASE and "WORKER_NO_HOOK" not in os.environ else None,
        "batch": batch if batch > 1 else None,
        "concurrency": int(os.environ.get("WORKER_CONCURRENCY") or 0) or None,
        "share_transactions": not os.environ.get("WORKER_NO_SHARING"),
    }

    async def work_async() -> None:
        async with AsyncClient() as client:
            await client.work(processor, handle_async, **options)

    if sys.argv[1] == "asyncio":
        asyncio.run(work_async())
    else:
        with Client() as client:
            client.work(processor, handle, **options)


main()
