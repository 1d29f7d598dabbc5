"""SQLite through sqlite3, or through aiosqlite with asyncio."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..runtime import Runtime, resolved
from .driver import SQLITE, Driver, HandlerCall, Session, named, require
from .restoring import reading_text, restoring

if TYPE_CHECKING:
    import sqlite3

#: How long a statement or a commit waits for other processes, in milliseconds.
BUSY_TIMEOUT_MS = 5000
#: How long an abort waits for a handler to leave its connection, in seconds.
LEAVE_WAIT = 1.0
ENDS_TRANSACTION = "a handler must not end its transaction, as {} does; the worker commits it. Savepoints are allowed"
FACTORIES = "row_factory", "text_factory"
#: The methods of a connection whose effects cannot be undone.
_LASTING = (
    *("create_function", "create_aggregate", "create_window_function", "create_collation", "load_extension"),
    *("set_authorizer", "set_progress_handler", "set_trace_callback", "setlimit", "setconfig"),
)
#: The attributes with which the worker controls a connection while a handler runs.
_CONTROLS = "is_shared", "is_spoiled", "execute", "executemany", "cursor"


@dataclass(frozen=True)
class Sqlite:
    """A SQLite file, as the `database` of `work`.

    `setup` is called with each new `sqlite3.Connection` outside of a transaction, for pragmas, functions and tables.
    """

    path: str | os.PathLike[str]
    setup: Callable[[sqlite3.Connection], object] | None = None


class Occupancy:
    """The use of a connection by the thread that creates this.

    If two threads use one connection, a callback such as the authorizer can deadlock them over SQLite's mutex and the
    GIL. So an abort makes the handler's next statement fail, and waits. A handler that stays is busy elsewhere.
    """

    def __init__(self) -> None:
        self._thread, self._ended = threading.get_ident(), threading.Event()

    def end(self) -> None:
        self._ended.set()

    def wait(self) -> None:
        if threading.get_ident() != self._thread:
            self._ended.wait(LEAVE_WAIT)


class SqliteDriver(Driver):
    """One connection, which transactions use in turn: SQLite allows one writer, and polls for its own lock."""

    dialect = SQLITE

    def __init__(self, database: Sqlite, runtime: Runtime):
        self._path, self._factory = os.fspath(database.path), _connection_class(database.setup)
        self._module = require("aiosqlite") if runtime.is_async else __import__("sqlite3")
        self.runtime, self.turn = runtime, runtime.lock()
        #: Whether the database would be lost with its connection.
        self.is_temporary = self._path in ("", ":memory:")
        self.connection: Any = None
        #: The same connection without the wrapper of aiosqlite.
        self.inner: Any = None

    async def acquire(self, timeout: float) -> Session:
        limit = time.monotonic() + timeout
        if not await self.runtime.acquire(self.turn, timeout):
            raise TimeoutError(f"other handlers of this worker have used the database for {timeout:.1f} s")
        try:
            if self.connection is None:
                options = {"factory": self._open, "isolation_level": None, "check_same_thread": False}
                self.connection = await resolved(self._module.connect(self._path, **options))
        except BaseException:
            self.turn.release()
            raise
        return _Session(self, limit)

    async def close(self) -> None:
        if self.connection is not None:
            await resolved(self.connection.close())

    def _open(self, *arguments: Any, **options: Any) -> Any:
        self.inner = self._factory(*arguments, **options)
        return self.inner


class _Session(Session):
    def __init__(self, driver: SqliteDriver, limit: float):
        self._driver, self.connection, self._limit = driver, driver.connection, limit
        self._inner, self._occupancy = driver.inner, Occupancy()

    async def call(self, call: HandlerCall) -> None:
        if not self.isolates_calls:
            return await call(self.connection, None)
        inner, level = self._inner, self._inner.isolation_level
        with restoring(inner, *FACTORIES, "authorizer", keep=_CONTROLS), restoring(self.connection, keep=_CONTROLS):
            try:
                await call(self.connection, None)
            finally:
                # Setting it back would commit.
                inner.is_spoiled |= inner.isolation_level != level

    def is_spoiled(self) -> bool:
        return self.isolates_calls and bool(self._inner.is_spoiled) and not self._driver.is_temporary

    async def begin(self, statements: str) -> None:
        await self.execute(f"PRAGMA busy_timeout = {max(round((self._limit - time.monotonic()) * 1000), 1)}")
        # A transaction that reads first and writes later would fail if another one writes in between.
        await self.execute("BEGIN IMMEDIATE")
        await self.execute(f"PRAGMA busy_timeout = {BUSY_TIMEOUT_MS}")
        if statements:
            await self.execute(statements)

    async def execute(self, sql: str, *parameters: object) -> int:
        cursor = await resolved(self.connection.execute(sql, named(parameters)))
        count = int(cursor.rowcount)
        # A pragma returns a row, and a statement that is not finished would prevent the commit.
        if cursor.description is not None:
            await resolved(cursor.close())
        return count

    async def fetch(self, sql: str, *parameters: object) -> list[Any]:
        # The program may have chosen other factories.
        with reading_text(self._inner):
            cursor = await resolved(self.connection.execute(sql, named(parameters)))
            cursor.row_factory = None
            return list(await resolved(cursor.fetchall()))

    async def refuse_commits(self) -> None:
        self._inner.is_shared = True
        # This also expires the statements that were authorized before.
        self._inner.authorize()

    async def check_shared(self) -> None:
        if not self._inner.in_transaction:
            raise RuntimeError("a handler has ended its transaction")

    async def allow_commits(self) -> None:
        self._inner.is_shared = False

    async def commit(self) -> None:
        await self.execute("COMMIT")

    async def roll_back(self) -> None:
        self._inner.is_shared = False
        if self.connection.in_transaction:
            await self.execute("ROLLBACK")

    async def release(self) -> None:
        self._driver.turn.release()

    async def finish(self) -> None:
        self._occupancy.end()

    async def abort(self) -> None:
        try:
            self._inner.execute = self._inner.executemany = self._inner.cursor = _refuse
            self._occupancy.wait()
            del self._inner.execute, self._inner.executemany, self._inner.cursor
            # Without the pragma, each later statement of the handler would be committed by itself.
            with suppress(Exception):
                await self.execute("PRAGMA query_only = ON")
                await self.roll_back()
            # It is not safe to close a connection that another thread uses. aiosqlite has one thread for it.
            if self._driver.runtime.is_async:
                await self.connection.close()
        finally:
            self._driver.connection = None
            await self.release()


def _refuse(*_: object) -> None:
    raise ConnectionAbortedError("the handler is cancelled, and has lost its transaction")


def _connection_class(setup: Callable[[sqlite3.Connection], object] | None) -> type:
    """Returns a class of connections that refuses the methods which would end a handler's transaction."""
    # Python can be built without it.
    import sqlite3

    def refusing(name: str, what: str) -> Callable[..., Any]:
        def method(self: Any, *arguments: object) -> Any:
            if self.is_set_up:
                raise sqlite3.ProgrammingError(ENDS_TRANSACTION.format(what))
            return getattr(sqlite3.Connection, name)(self, *arguments)

        return method

    def spoiling(change: Callable[..., Any]) -> Callable[..., Any]:
        def method(self: Any, *arguments: object, **options: object) -> Any:
            self.is_spoiled = self.is_set_up
            return change(self, *arguments, **options)

        return method

    class Connection(sqlite3.Connection):
        is_set_up = is_shared = is_spoiled = False
        #: The program's own authorizer.
        authorizer: Any = None
        commit = refusing("commit", "`commit()`")
        rollback = refusing("rollback", "`rollback()`")
        executescript = refusing("executescript", "`executescript()`")
        __enter__ = refusing("__enter__", "a `with` block")

        def __init__(self, *arguments: Any, **options: Any):
            super().__init__(*arguments, **options)
            if setup is not None:
                setup(self)
            self.is_set_up = True

        def set_authorizer(self, authorizer_callback: Any) -> None:
            self.authorizer = authorizer_callback
            self.authorize()

        def authorize(self) -> None:
            super().set_authorizer(self._authorize)

        def _authorize(self, action: int, *details: str | None) -> int:
            if self.is_shared and action == sqlite3.SQLITE_TRANSACTION:
                return sqlite3.SQLITE_DENY
            return sqlite3.SQLITE_OK if self.authorizer is None else int(self.authorizer(action, *details))

    for name in _LASTING:
        if hasattr(Connection, name):
            setattr(Connection, name, spoiling(getattr(Connection, name)))
    return Connection
