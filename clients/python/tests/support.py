"""What the tests share: workers in the background, and waiting."""

import asyncio
import inspect
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import Any

from evener import AsyncClient, Client

TIMEOUT = 60
#: One segment, and quick retries.
QUICK = {"segments": 1, "retry": {"first": "10ms", "max": "10ms", "attempts": 3}}
ONE_ATTEMPT = {"segments": 1, "retry": {"attempts": 1}}


def with_deadline(deadline: str) -> dict[str, Any]:
    """Returns `QUICK` with a short deadline, and with attempts to spare for those that a busy machine delays."""
    return {"segments": 1, "deadline": deadline, "retry": {"first": "10ms", "max": "10ms", "attempts": 1000}}


def until(condition: Callable[[], Any]) -> Any:
    """Returns the first true result of a function."""
    limit = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < limit, "timed out waiting"
        time.sleep(0.01)
    return result


async def resolved(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


def causes(client: Client, processor: str = "p") -> dict[str, str]:
    """Returns the cause of each sequence that is set aside."""
    return {letter["sequence"]: letter["cause"] for letter in client.admin.dead_letter_list(processor)}


def passed(client: Client) -> None:
    """Waits until the processor `p` has passed all events, even if it has set some aside."""
    head = client.head()
    until(lambda: all(it["token"] >= head for it in client.admin.processor_show("p")["segments"]))


class Working:
    """`work` of the kind `sync` or `asyncio` in a thread, until the block ends. `pool` opens its database."""

    #: The client that runs the worker.
    client: Client | AsyncClient

    def __init__(
        self,
        kind: str,
        url: str,
        handler: Any,
        processor: str = "p",
        pool: AbstractAsyncContextManager | None = None,
        **options: Any,
    ):
        self._stop, self._ended = threading.Event(), Future()
        self._observer, self._processor = Client(url), processor

        async def work() -> None:
            async with pool or nullcontext() as database:
                given = {"create": QUICK, **({"database": database} if pool else {}), **options}
                if kind == "sync":
                    with Client(url) as client:
                        self.client = client
                        return await asyncio.to_thread(client.work, processor, handler, stop=self._stop, **given)
                async with AsyncClient(url) as client:
                    self.client = client
                    task = asyncio.create_task(client.work(processor, handler, **given))
                    while not task.done() and not self._stop.is_set():
                        await asyncio.sleep(0.01)
                    task.cancel()
                    with suppress(asyncio.CancelledError):
                        await task

        def run() -> None:
            try:
                self._ended.set_result(asyncio.run(work()))
            except BaseException as error:
                self._ended.set_exception(error)

        threading.Thread(target=run, daemon=True).start()

    def __enter__(self) -> Working:
        until(lambda: self._ended.done() or self.listed())
        if self._ended.done():
            self._ended.result()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        self._ended.result(TIMEOUT)
        self._observer.close()

    def stop(self) -> None:
        """Makes the worker stop, without waiting for its end."""
        self._stop.set()

    def listed(self) -> list[Any]:
        """Returns the workers of its processor in the status."""
        workers = self._observer.admin.cluster_status().get("workers", [])
        return [worker for worker in workers if worker["processor"].partition("@")[0] == self._processor]
