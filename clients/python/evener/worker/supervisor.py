"""A worker as a whole: it starts its connections, watches them, and ends in order."""

import asyncio
import logging
import os
import secrets
import socket
import threading
import time
from concurrent.futures import Future, wait
from functools import partial

from ..aggregates import AggregateType
from ..checkpoint.checkpoints import Checkpoints
from ..checkpoint.database import Database, driver_of
from ..runtime import Runtime, in_thread, is_in_job
from ..servers import Servers
from ..v1 import evener_pb2 as pb
from . import signals
from .call import CHECK_INTERVAL
from .capacity import CREDITS, Capacity
from .connection import Connection
from .declaration import Declaration
from .handlers import Handlers
from .handling import POLL_INTERVAL, Handling
from .state import Load
from .wrapping import check_wrap

log = logging.getLogger("evener")

#: How long a worker stops in silence, in seconds.
STOP_LOG_AFTER = 5.0


class Worker:
    """Handles the events of a processor on all servers, until `stop` is set and everything is answered.

    If a server refuses it permanently, for example because there is no such processor, `stop` is set, and the error is
    raised.
    """

    def __init__(
        self,
        servers: Servers,
        declaration: Declaration,
        handlers: Handlers,
        runtime: Runtime,
        load: Load,
        database: Database | None,
        name: str | None,
        release: str | None,
        capacity: Capacity,
        stop: threading.Event | None = None,
    ):
        if handlers.has_managers and database is not None:
            raise TypeError(
                "a processor cannot have both an `aggregate` and a `database`, because the log and the database do not "
                "commit together; use a processor for each"
            )
        if handlers.wrap is not None:
            check_wrap(handlers.wrap, runtime)
        parts, handlers.types = handlers.parts.values(), frozenset(declaration.types)
        offer = pb.Offer(
            processor=declaration.name,
            types=declaration.types,
            slots=capacity.slots or 0,
            rate_limit=capacity.rate_limit or 0,
            credits=capacity.offered_credits(),
            concurrency=capacity.offered_concurrency(has_segments=declaration.has_segments),
            runs=handlers.takes_runs and database is None and capacity.offered_credits() >= CREDITS,
            checkpoint=database is not None,
            shares_transactions=database is not None and handlers.shares_transactions,
            hooks=handlers.has_hooks,
            lacks_before_replay=handlers.before_replay is None,
            own_streams=handlers.has_managers,
            own_ranges=handlers.has_managers,
            own_records=handlers.has_managers,
            own_states={it.name: AggregateType.of(it.aggregate).snapshot or "" for it in parts if it.aggregate},
            batches={part.name: part.batch for part in parts if part.batch is not None},
            functions={part.name: part.function_name for part in parts if part.function is not None},
            worker=name or os.environ.get("EVENER_WORKER") or f"{socket.gethostname()}:{os.getpid()}",
            release=os.environ.get("EVENER_RELEASE") if release is None else release,
            # The module `random` may have the same seed in all workers.
            instance=1 + secrets.randbelow((1 << 32) - 1),
            heartbeats=True,
            cancels=True,
        )
        self._processor, self._runtime, self._stop = declaration.name, runtime, stop or threading.Event()
        self._checkpoints = None
        if database is not None:
            driver = driver_of(database, runtime)
            self._checkpoints = Checkpoints(driver, runtime, isolates_calls=handlers.shares_transactions)
        self._handling = Handling(handlers, runtime, load, self._checkpoints, self._stop)
        self._connections = [Connection(server, servers, offer, declaration, self._handling) for server in servers.all]

    def run(self, running: Running) -> None:
        """Works, and blocks this thread meanwhile."""
        with signals.listening(self._processor, self._handling.is_busy, is_async=False) as listener:
            ended = running.start(self, listener)
            try:
                _wait(ended)
            except KeyboardInterrupt:
                # A signal handler of the program has raised it.
                listener.is_interrupted = True
            finally:
                self._stop.set()
                _wait(ended)
        ended.result()

    async def run_async(self, running: Running) -> None:
        """Works until its task is cancelled, or a signal arrives."""
        # After a signal, another `work` ends the event loop, and would cancel the handlers of the other workers.
        while signals.are_workers_stopping():
            await asyncio.sleep(POLL_INTERVAL)
        with signals.listening(is_async=True) as listener:
            ended = asyncio.wrap_future(running.start(self, listener))
            try:
                while not ended.done():
                    await asyncio.wait([ended], timeout=CHECK_INTERVAL)
            finally:
                self._stop.set()
                await ended

    def stop(self) -> None:
        """Makes the worker end in order."""
        self._stop.set()

    def is_healthy(self) -> bool:
        """Returns whether the worker takes events from any node."""
        return not self._stop.is_set() and any(connection.takes_events() for connection in self._connections)

    def supervise(self, listener: signals.Listener) -> None:
        """Runs the connections, and returns when they and all handlers have ended."""
        connections = [in_thread(partial(connection.run, self._stop)) for connection in self._connections]
        stopping_checks = 0
        while not all(connection.done() for connection in connections):
            # After an error the other connections end, too.
            if listener.should_stop() or any(connection.done() for connection in connections):
                self._stop.set()
            is_stopping = self._stop.is_set()
            for connection in self._connections:
                connection.check(is_stopping=is_stopping)
            self._check_deadlines()
            if is_stopping:
                stopping_checks += 1
                if stopping_checks == int(STOP_LOG_AFTER / CHECK_INTERVAL):
                    log.warning("the worker is stopping, and waits for its handlers; a second signal ends the process")
                wait(connections, CHECK_INTERVAL)
            else:
                self._stop.wait(CHECK_INTERVAL)
        self._stop.set()
        self._wait_for_jobs()
        if self._checkpoints is not None:
            self._runtime.spawn(self._checkpoints.close)
            self._wait_for_jobs()
        self._runtime.close()
        for ended in connections:
            ended.result()

    def _check_deadlines(self) -> None:
        self._handling.check_deadlines()
        if self._checkpoints is not None:
            self._checkpoints.check_deadlines()

    def _wait_for_jobs(self) -> None:
        while not self._runtime.is_idle():
            self._check_deadlines()
            time.sleep(POLL_INTERVAL)


class Running:
    """The workers of a client. If its channels were closed before they end, their answers would be lost."""

    def __init__(self) -> None:
        self._workers: dict[Future[None], Worker] = {}

    def start(self, worker: Worker, listener: signals.Listener) -> Future[None]:
        """Starts a worker, and returns its end."""
        ended = in_thread(partial(worker.supervise, listener))
        self._workers[ended] = worker
        ended.add_done_callback(self._workers.pop)
        return ended

    def stop(self) -> bool:
        """Stops all workers. Returns whether to wait for any, which a handler cannot do."""
        workers = list(self._workers.values())
        for worker in workers:
            worker.stop()
        return bool(workers) and not is_in_job.get()

    def is_healthy(self) -> bool:
        """Returns whether there are workers, and all of them take events."""
        workers = list(self._workers.values())
        return bool(workers) and all(worker.is_healthy() for worker in workers)


def _wait(ended: Future[None]) -> None:
    # Python runs signal handlers in the main thread, which does not wake if another thread has received the signal.
    while not ended.done():
        wait([ended], CHECK_INTERVAL)
