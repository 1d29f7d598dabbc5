"""PostgreSQL through a pool of asyncpg."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from .driver import POSTGRES, STATEMENT_TIMEOUT, Driver, Session

#: How long the server may take to cancel a statement, in seconds.
ABORT_TIMEOUT = 1.0


class AsyncpgDriver(Driver):
    """The program's pool."""

    dialect = POSTGRES

    def __init__(self, pool: Any):
        self._pool = pool

    async def acquire(self, timeout: float) -> Session:
        try:
            return _Session(self._pool, await self._pool.acquire(timeout=timeout))
        except asyncio.TimeoutError:
            raise TimeoutError(f"the pool had no connection within {timeout:.1f} s") from None

    async def close(self) -> None:
        pass


class _Session(Session):
    def __init__(self, pool: Any, connection: Any):
        # In a transaction of asyncpg, a handler's `transaction()` makes a savepoint.
        self._pool, self.connection, self._block = pool, connection, connection.transaction()

    async def begin(self) -> None:
        await self._block.start()

    async def execute(self, sql: str, *parameters: object) -> int:
        count = (await self.connection.execute(sql, *parameters)).rpartition(" ")[2]
        return int(count) if count.isdigit() else 0

    async def fetch(self, sql: str, *parameters: object) -> list[Any]:
        return [tuple(row) for row in await self.connection.fetch(sql, *parameters)]

    async def commit(self) -> None:
        await self._block.commit()

    async def roll_back(self) -> None:
        await self._block.rollback()

    async def release(self) -> None:
        await self._pool.release(self.connection, timeout=STATEMENT_TIMEOUT)

    async def abort(self) -> None:
        # Closing cancels a running statement. Both steps fail if the pool has taken back a closed connection already.
        with suppress(Exception):
            await asyncio.wait_for(self.connection.close(), ABORT_TIMEOUT)
        with suppress(Exception):
            self.connection.terminate()
        await self.release()
