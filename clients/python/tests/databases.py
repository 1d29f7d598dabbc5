"""A database for each driver, and PgBouncer in front of it."""

import os
import select
import shutil
import socket
import socketserver
import sqlite3
import subprocess
import tempfile
import threading
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path

import asyncpg
import orms
import psycopg
import psycopg_pool
import pytest
import sqlalchemy
from asgiref.sync import sync_to_async
from support import Working, resolved, until

from evener import Sqlite

DRIVERS = {
    "psycopg": "sync",
    "psycopg-pool": "sync",
    "psycopg-async": "asyncio",
    "psycopg-async-pool": "asyncio",
    "asyncpg": "asyncio",
    "sqlite3": "sync",
    "aiosqlite": "asyncio",
}
POSTGRES = [name for name in DRIVERS if "sqlite" not in name]
#: An ORM on each driver of PostgreSQL.
POSTGRES_ORMS = ["postgresql+psycopg2", "postgresql+psycopg_async", "postgresql+asyncpg", "django"]
ORMS = [*POSTGRES_ORMS, "sqlite+aiosqlite", "django-sqlite"]
EVERY_DRIVER = [*DRIVERS, *orms.SQLALCHEMY, *orms.DJANGO]
EVERY_POSTGRES = [name for name in EVERY_DRIVER if "sqlite" not in name]


def drivers(*names):
    return pytest.mark.parametrize("database", names or DRIVERS, indirect=True)


class Unreset(asyncpg.Connection):
    async def reset(self, *, timeout=None):
        """Leaves out `RESET ALL`, which would undo the search_path that `pooler` sets."""


class Database:
    """A database with the table `steps`."""

    def __init__(self, name, address, node):
        self.driver, self.address, self.is_sqlite, self._node = name, address, "sqlite" in name, node
        self.query("CREATE TABLE steps (position BIGINT)")

    def query(self, sql):
        if self.is_sqlite:
            connection = sqlite3.connect(self.address, isolation_level=None)
        else:
            connection = psycopg.connect(self.address, autocommit=True)
        with closing(connection):
            cursor = connection.execute(sql)
            return [row[0] for row in cursor.fetchall()] if cursor.description else None

    def steps(self):
        return self.query("SELECT position FROM steps ORDER BY position")

    def working(self, handler, connections=1, engine=None, **options):
        """Returns a worker. With one connection in its pool, a leak or a hanging handler would stop everything."""
        kind = (DRIVERS | orms.SQLALCHEMY | orms.DJANGO)[self.driver]
        return Working(kind, self._node.url, handler, pool=self.pool(connections, **engine or {}), **options)

    @asynccontextmanager
    async def pool(self, connections, **engine):
        size = {"min_size": connections, "max_size": connections}
        # Programs choose their own kinds of rows.
        dicts = {"kwargs": {"row_factory": psycopg.rows.dict_row}}
        if self.driver not in DRIVERS:
            opened = orms.engine if self.driver in orms.SQLALCHEMY else orms.django_connection
            async with opened(self.driver, self.address, connections, **engine) as source:
                yield source
        elif self.is_sqlite:
            yield Sqlite(self.address, setup=lambda it: setattr(it, "row_factory", lambda *_: {}))
        elif self.driver == "psycopg-pool":
            with psycopg_pool.ConnectionPool(self.address, **size, **dicts) as pool:
                yield pool
        elif self.driver == "psycopg-async-pool":
            async with psycopg_pool.AsyncConnectionPool(self.address, **size, **dicts) as pool:
                yield pool
        elif self.driver == "asyncpg":
            # asyncpg does not read the `host` in the query of a URL as libpq does.
            given = psycopg.conninfo.conninfo_to_dict(self.address)
            address = {name: given.get(name) for name in ("host", "port", "user", "password")}
            options = {"options": given["options"]} if "options" in given else {}
            settings = {"database": given.get("dbname"), "server_settings": options}
            kind = asyncpg.Connection if options else Unreset
            async with asyncpg.create_pool(**address, **settings, **size, connection_class=kind) as pool:
                yield pool
        else:
            yield self.address


async def execute(call, sql):
    library = type(call.transaction).__module__.partition(".")[0]
    if library == "django":
        await sync_to_async(lambda: call.transaction.cursor().execute(sql))()
    else:
        await resolved(call.transaction.execute(sqlalchemy.text(sql) if library == "sqlalchemy" else sql))


async def insert(delivery):
    await execute(delivery, f"INSERT INTO steps VALUES ({delivery.event.position})")


@contextmanager
def pooler(url):
    """Yields the URL of a PgBouncer in transaction mode, which takes its two server connections in turn."""
    program = shutil.which("pgbouncer") or shutil.which("/usr/sbin/pgbouncer")
    assert program, "PgBouncer is not installed: run `apt install pgbouncer`"
    given = psycopg.conninfo.conninfo_to_dict(url)
    path = given.pop("options").removeprefix("-c")
    server = " ".join(f"{name}={value}" for name, value in given.items())
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "settings").write_text(
            f"[databases]\npooled = {server} connect_query='SET {path}'\n[pgbouncer]\nunix_socket_dir = {folder}\n"
            "listen_port = 5432\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 2\n"
            "server_round_robin = 1\n"
        )
        # PgBouncer refuses to run as root.
        user = "nobody" if os.getuid() == 0 else None
        if user:
            shutil.chown(folder, user)
        with subprocess.Popen([program, "settings"], cwd=folder, user=user) as process:
            try:
                until(Path(folder, ".s.PGSQL.5432").exists)
                yield f"postgres://evener@localhost/pooled?host={folder}"
            finally:
                process.kill()


@contextmanager
def relay(url):
    """Yields another URL of a database, and a function after which its open connections neither answer nor close."""
    with psycopg.connect(url) as probe, socket.socket(fileno=os.dup(probe.fileno())) as known:
        family, address, live = known.family, known.getpeername(), set()

    def forward(client, *_):
        with socket.socket(family) as server, suppress(OSError):
            server.connect(address)
            live.add(client)
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                if client in live:
                    (server if source is client else client).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), forward) as listener:
        listener.daemon_threads = True
        threading.Thread(target=listener.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"{url}&host=127.0.0.1&port={listener.server_address[1]}", live.clear
        finally:
            listener.shutdown()
