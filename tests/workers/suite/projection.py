"""The table `steps`, which handlers fill, in a temporary database."""

import sqlite3
import uuid
from contextlib import closing
from urllib.parse import urlsplit

import psycopg

from .processes import TIMEOUT

COLUMNS = "position BIGINT NOT NULL, key TEXT NOT NULL, n BIGINT NOT NULL, worker TEXT NOT NULL"
ROWS = "SELECT position, key, n FROM steps ORDER BY id"


class Postgres:
    def __init__(self, server):
        self._server, self._name = server, f"evener_{uuid.uuid4().hex}"
        self.url = urlsplit(server)._replace(path=f"/{self._name}").geturl()
        with psycopg.connect(server, autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {self._name}")
        self.connection = psycopg.connect(self.url, autocommit=True)
        self.connection.execute(f"CREATE TABLE steps (id BIGSERIAL PRIMARY KEY, {COLUMNS})")

    def rows(self):
        """Returns the position, the key and the number of each row, in the order of their insertion."""
        return self.connection.execute(ROWS).fetchall()

    def close(self):
        self.connection.close()
        with psycopg.connect(self._server, autocommit=True) as connection:
            connection.execute(f"DROP DATABASE {self._name} WITH (FORCE)")


class Sqlite:
    def __init__(self, path):
        self._path, self.url = path, f"sqlite:{path}"
        self._execute("PRAGMA journal_mode = WAL")
        self._execute(f"CREATE TABLE steps (id INTEGER PRIMARY KEY AUTOINCREMENT, {COLUMNS})")

    def rows(self):
        """Returns the same as `Postgres.rows`."""
        return self._execute(ROWS)

    def _execute(self, statement):
        with closing(sqlite3.connect(self._path, timeout=TIMEOUT)) as connection:
            return connection.execute(statement).fetchall()
