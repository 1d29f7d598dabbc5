"""Where handlers run: in threads, or on an event loop.

The rules of a worker are written once, as coroutines. In a thread, everything that they await blocks instead of
suspending, so they run to their end without an event loop.
"""

import asyncio
import contextvars
import inspect
import logging
import queue
import threading
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Any

from .fair_lock import FairLock

log = logging.getLogger("evener")

Job = Callable[[], Awaitable[object]]

#: An event loop counts as busy if one of its rounds takes longer than this, in seconds.
ROUND_TIME_MAX = 0.001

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
        self._add(job, follows=False)

    def follow(self, job: Job) -> None:
        """Starts a job after the calling one, which must be about to end, and may call this once."""
        self._add(job, follows=True)

    def _add(self, job: Job, *, follows: bool) -> None:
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
            self._start(run, follows)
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
    def _start(self, run: Callable[[], Any], follows: bool) -> None: ...


class Threads(Runtime):
    """A thread for each job. The worker's slots and credits bound their number.

    A `ThreadPoolExecutor` would refuse all jobs once the main thread has returned, although the program goes on.
    """

    is_async = False

    def __init__(self) -> None:
        super().__init__()
        self._jobs: queue.SimpleQueue[Callable[[], Any] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)
        #: The next job of each thread that has one.
        self._following: dict[int, Callable[[], Any]] = {}
        #: Runs the result of an `async` function to its end.
        self.wait_for: Callable[[Any], Any] = lambda result: asyncio.run(resolved(result))

    async def call(self, function: Callable[[Any], Any], argument: Any) -> Any:
        result = function(argument)
        return self.wait_for(result) if result is not None and inspect.isawaitable(result) else result

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def lock(self) -> Any:
        return FairLock()

    async def acquire(self, lock: Any, timeout: float) -> bool:
        return bool(lock.acquire(timeout=timeout))

    def close(self) -> None:
        self._jobs.put(None)

    def _start(self, run: Callable[[], Any], follows: bool) -> None:
        if follows:
            self._following[threading.get_ident()] = run
            return
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._serve, name="evener-handler", daemon=True).start()
        self._jobs.put(run)

    def _serve(self) -> None:
        while (run := self._jobs.get()) is not None:
            while run is not None:
                next(run().__await__(), None)
                run = self._following.pop(threading.get_ident(), None)
            self._idle.release()
        # The next thread ends, too.
        self._jobs.put(None)


class Loop(Runtime):
    """A task for each job, on the event loop that is running.

    Unless the loop is busy, one job begins in each round, and a job that follows another comes first. So the events of
    a run are handled back to back, as in a thread. Interleaved runs would seem slow, and the node would shorten them.
    """

    is_async = True

    def __init__(self) -> None:
        super().__init__()
        self._loop, self._context = asyncio.get_running_loop(), contextvars.copy_context()
        # The loop keeps only weak references.
        self._tasks: set[asyncio.Task[None]] = set()
        self._ready: deque[Callable[[], Any]] = deque()
        #: Held while the loop has a call of `_begin_ready` pending.
        self._scheduled, self._last_round = threading.Lock(), 0.0

    async def call(self, function: Callable[[Any], Any], argument: Any) -> Any:
        return await resolved(function(argument))

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def lock(self) -> Any:
        return asyncio.Lock()

    async def acquire(self, lock: Any, timeout: float) -> bool:
        try:
            async with asyncio.timeout(timeout):
                return bool(await lock.acquire())
        except TimeoutError:
            return False

    def close(self) -> None:
        pass

    def _start(self, run: Callable[[], Any], follows: bool) -> None:
        (self._ready.appendleft if follows else self._ready.append)(run)
        self._schedule(self._loop.call_soon if follows else self._loop.call_soon_threadsafe)

    def _schedule(self, call_soon: Callable[..., object]) -> None:
        if self._ready and self._scheduled.acquire(blocking=False):
            try:
                call_soon(self._begin_ready, context=self._context)
            except BaseException:
                self._scheduled.release()
                raise

    def _begin_ready(self) -> None:
        before, self._last_round = self._last_round, time.monotonic()
        count = len(self._ready) if self._last_round - before > ROUND_TIME_MAX else min(len(self._ready), 1)
        try:
            for _ in range(count):
                self._create(self._ready.popleft())
        finally:
            self._scheduled.release()
            self._schedule(self._loop.call_soon)

    def _create(self, run: Callable[[], Any]) -> None:
        has_begun = False

        async def begin() -> None:
            nonlocal has_begun
            has_begun = True
            await run()

        def ended(task: asyncio.Task[None]) -> None:
            self._tasks.remove(task)
            # `asyncio.run` cancels all tasks when it ends, but the node still waits for this one's answer.
            if not has_begun:
                self._create(run)

        self._tasks.add(task := self._loop.create_task(begin()))
        task.add_done_callback(ended)


async def resolved(result: Any) -> Any:
    """Returns the result of a function that may be `async`."""
    return await result if inspect.isawaitable(result) else result


def in_thread[T](function: Callable[[], T]) -> Future[T]:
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
