"""Where handlers run: in threads, or on an event loop.

The rules of a worker are written once, as coroutines. In a thread, everything that they await blocks instead of
suspending, so they run to their end without an event loop.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import logging
import queue
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, TypeVar

from .fair_lock import FairLock

log = logging.getLogger("evener")

T = TypeVar("T")
Job = Callable[[], Awaitable[object]]

#: Whether the code runs in a job, so that it must not wait for the worker to end.
is_in_job = contextvars.ContextVar("evener.is_in_job", default=False)


class Runtime(ABC):
    """Runs jobs beside each other. A job never waits for another one to end, since that one may hang."""

    #: Whether jobs run on an event loop.
    is_async: bool

    def __init__(self) -> None:
        self._unfinished: set[object] = set()

    def spawn(self, job: Job) -> None:
        """Starts a job. Any thread may call it."""
        ticket = object()

        async def run() -> None:
            is_in_job.set(True)
            try:
                await job()
            except Exception:
                log.exception("a job of the worker failed")
            finally:
                self._unfinished.remove(ticket)

        self._unfinished.add(ticket)
        try:
            self._start(run)
        except BaseException:
            self._unfinished.discard(ticket)
            raise

    def is_idle(self) -> bool:
        """Returns whether all jobs have ended."""
        return not self._unfinished

    @abstractmethod
    async def call(self, function: Callable[[Any], Any], argument: Any) -> Any:
        """Calls a function of the program, which may be `async`."""

    @abstractmethod
    async def sleep(self, seconds: float) -> None:
        """Pauses the job."""

    @abstractmethod
    def lock(self) -> Any:
        """Returns a lock that any job may release."""

    @abstractmethod
    async def acquire(self, lock: Any, timeout: float) -> bool:
        """Waits for a lock, and returns whether it got it in time."""

    @abstractmethod
    def close(self) -> None:
        """Frees what it holds, once it is idle."""

    @abstractmethod
    def _start(self, run: Callable[[], Any]) -> None: ...


class Threads(Runtime):
    """A thread for each job. The credits of the connections bound their number.

    A `ThreadPoolExecutor` would refuse all jobs once the main thread has returned, although the program goes on.
    """

    is_async = False

    def __init__(self) -> None:
        super().__init__()
        self._jobs: queue.SimpleQueue[Callable[[], Any] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)
        #: Runs the result of an `async` function to its end.
        self.wait_for: Callable[[Any], Any] = lambda result: asyncio.run(resolved(result))

    async def call(self, function: Callable[[Any], Any], argument: Any) -> Any:
        result = function(argument)
        return self.wait_for(result) if inspect.isawaitable(result) else result

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def lock(self) -> Any:
        return FairLock()

    async def acquire(self, lock: Any, timeout: float) -> bool:
        return bool(lock.acquire(timeout=timeout))

    def close(self) -> None:
        self._jobs.put(None)

    def _start(self, run: Callable[[], Any]) -> None:
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._serve, name="evener-handler", daemon=True).start()
        self._jobs.put(run)

    def _serve(self) -> None:
        while (run := self._jobs.get()) is not None:
            with suppress(StopIteration):
                run().send(None)
            del run
            self._idle.release()
        # The next thread ends, too.
        self._jobs.put(None)


class Loop(Runtime):
    """A task for each job, on the event loop that is running."""

    is_async = True

    def __init__(self) -> None:
        super().__init__()
        self._loop, self._context = asyncio.get_running_loop(), contextvars.copy_context()
        # The loop keeps only weak references.
        self._tasks: set[asyncio.Task[None]] = set()

    async def call(self, function: Callable[[Any], Any], argument: Any) -> Any:
        return await resolved(function(argument))

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def lock(self) -> Any:
        return asyncio.Lock()

    async def acquire(self, lock: Any, timeout: float) -> bool:
        try:
            return bool(await asyncio.wait_for(lock.acquire(), timeout))
        except asyncio.TimeoutError:
            return False

    def close(self) -> None:
        pass

    def _start(self, run: Callable[[], Any]) -> None:
        has_begun = False

        async def begin() -> None:
            nonlocal has_begun
            has_begun = True
            await run()

        def create() -> None:
            task = self._loop.create_task(begin())
            self._tasks.add(task)
            task.add_done_callback(ended)

        def ended(task: asyncio.Task[None]) -> None:
            self._tasks.remove(task)
            # `asyncio.run` cancels all tasks when it ends, but the node still waits for this one's answer.
            if not has_begun:
                create()

        self._loop.call_soon_threadsafe(create, context=self._context)


async def resolved(result: Any) -> Any:
    """Returns the result of a function that may be `async`."""
    return await result if inspect.isawaitable(result) else result


def in_thread(function: Callable[[], T]) -> Future[T]:
    """Calls a function in a thread that does not keep the process alive."""
    ended: Future[T] = Future()
    ended.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result = function()
        except BaseException as error:
            ended.set_exception(error)
        else:
            ended.set_result(result)

    threading.Thread(target=run, name="evener-worker", daemon=True).start()
    return ended
