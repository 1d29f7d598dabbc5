"""What checkpoints need of a database driver."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass
from importlib import import_module
from typing import Any

#: How long one of the worker's own statements may take on PostgreSQL, in seconds. It may wait for the locks of a frozen
#: worker, which the timeouts of `POSTGRES` release well before.
STATEMENT_TIMEOUT = 30.0


@dataclass(frozen=True)
class Dialect:
    """The differences between the SQL of the databases."""

    #: The first statements of a handler's transaction, and of a claim's.
    begin: str
    begin_claim: str
    for_update: str
    for_key_share: str
    statement_timeout: float | None


#: The savepoint shows afterwards whether the transaction is still the same one.
POSTGRES = Dialect(
    begin="SELECT set_config('idle_in_transaction_session_timeout', '10s', true) "
    "WHERE current_setting('idle_in_transaction_session_timeout') = '0'; SAVEPOINT evener",
    # Each statement sees what was committed before it. If a frozen worker holds a lock, other segments do not wait for
    # it, and the database soon ends the transaction: all claims of a processor need the same lock.
    begin_claim="SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '1s'; "
    "SET LOCAL idle_in_transaction_session_timeout = '5s'",
    for_update=" FOR UPDATE",
    # It waits for claims, and not for transactions that move `next`.
    for_key_share=" FOR KEY SHARE",
    statement_timeout=STATEMENT_TIMEOUT,
)
SQLITE = Dialect(begin="SAVEPOINT evener", begin_claim="", for_update="", for_key_share="", statement_timeout=None)


class Session(ABC):
    """A connection, for one transaction. It ends with either `release` or `abort`. Parameters are `$1`, `$2`, …."""

    #: What the handler gets.
    connection: Any

    @abstractmethod
    async def begin(self) -> None: ...

    @abstractmethod
    async def execute(self, sql: str, *parameters: object) -> int:
        """Runs a statement, and returns the number of rows that it has changed."""

    @abstractmethod
    async def fetch(self, sql: str, *parameters: object) -> list[Any]:
        """Runs a query, and returns its rows as tuples."""

    @abstractmethod
    async def commit(self) -> None: ...

    @abstractmethod
    async def roll_back(self) -> None: ...

    @abstractmethod
    async def release(self) -> None:
        """Returns the connection to its pool after its transaction has ended."""

    @abstractmethod
    async def abort(self) -> None:
        """Frees the locks and the place in the pool, even if a handler uses the connection: it can write no more."""


class Driver(ABC):
    """A source of connections."""

    dialect: Dialect

    @abstractmethod
    async def acquire(self, timeout: float) -> Session:
        """Returns a connection, or fails within about so many seconds."""

    @abstractmethod
    async def close(self) -> None:
        """Closes the connections that it has opened itself."""


def require(module: str) -> Any:
    """Imports an optional dependency, which has an extra of the same name."""
    try:
        return import_module(module)
    except ImportError as error:
        raise ImportError(f"this `database` needs {module} ({error}); install `evener[{module}]`") from error
