"""A database on servers of its own, which can lose commits while its URL stays the same."""

import itertools
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import psycopg

from . import servers
from .processes import sleep, wait
from .projection import COLUMNS

NAME = "application"
TABLES = ["steps", "other_steps"]
#: The ways to lose the latest commits, and all of them. See `Database.prepare`.
PARTIAL_LOSSES, TOTAL_LOSSES = ["failover", "restore", "restore in place"], ["empty database", "truncate"]
REJECTION = "planned rejection"
#: A file decides whether a row is rejected, so that a restore does not change the decision.
REJECT = """CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF (pg_stat_file('{folder}/reject-' || NEW.key || '-' || NEW.n, true)).size = 0 THEN RAISE '{message}'; END IF;
    RETURN NEW;
END $$"""


class Database:
    def __init__(self, log):
        self.log, self.is_pooled = log, False
        self._cleanup, self._numbers, self._settings = ExitStack(), itertools.count(), {}
        self._folder = Path(self._cleanup.enter_context(servers.temporary_folder()))
        #: A link to the folder of the primary. It moves in a failover, as a virtual IP address does.
        self._address = self._folder / "primary"
        self.url = servers.url(self._address, NAME)
        self._route_to(self._start(servers.primary))
        self._schema = REJECT.format(folder=self._folder, message=REJECTION)
        for table in TABLES:
            self._schema += f"; CREATE TABLE {table} (id BIGSERIAL PRIMARY KEY, {COLUMNS})"
            self._schema += f"; CREATE TRIGGER reject BEFORE INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION reject()"
        self._replace(self._schema)

    def close(self):
        self._cleanup.close()

    def execute(self, statement):
        """Runs statements in one transaction, and repeats them after a deadlock with a worker."""

        def attempt():
            try:
                return [self._primary.execute(statement, NAME)]
            except psycopg.errors.DeadlockDetected:
                return None

        return wait("a transaction of the suite commits", attempt)[0]

    def rows(self, table=TABLES[0]):
        """Returns the position, the key and the number of each row, in the order of their insertion."""
        return self.execute(f"SELECT position, key, n FROM {table} ORDER BY id")

    def reject(self, key, n):
        """Makes the insertion of an event's row fail until `accept`."""
        (self._folder / f"reject-{key}-{n}").touch()

    def accept(self, key, n):
        (self._folder / f"reject-{key}-{n}").unlink()

    def use_pooler(self):
        """Makes `url` that of PgBouncer."""
        self._cleanup.callback(servers.pooler(self._address, self._folder, self.log).kill)
        self.url, self.is_pooled = servers.url(self._folder, NAME), True

    def use_serializable(self):
        self._settings["default_transaction_isolation"] = "serializable"
        self._configure(self._primary)

    def prepare(self, loss):
        """Returns a function that loses at least the commits from now on.

        Connections survive "restore in place" and "truncate", so no error tells a worker about those.
        """
        match loss:
            case "failover":
                return partial(self._fail_over, self._lagging_standby())
            case "restore":
                return partial(self._replace, self._dump())
            case "restore in place":
                return partial(self.execute, self._dump("--clean", "--if-exists"))
            case "empty database":
                return partial(self._replace, self._schema)
            case "truncate":
                return self._truncate
        raise ValueError(f"unknown kind of loss: {loss}")

    def _lagging_standby(self):
        standby = self._start(partial(servers.standby, self._primary))
        standby.configure("primary_conninfo", "")
        wait("the standby is cut off", lambda: not standby.execute("SELECT pid FROM pg_stat_wal_receiver"))
        return standby

    def _fail_over(self, standby):
        self._configure(standby)
        self._primary.stop()
        self._route_to(standby)
        # Workers that reconnect at once find a read-only server.
        sleep(0.3)
        assert standby.execute("SELECT pg_promote()") == [(True,)]

    def _dump(self, *options):
        dump = servers.run("pg_dump", "--rows-per-insert=1000", *options, servers.url(self._address, NAME))
        # Only psql understands the lines with a backslash.
        return "\n".join(line for line in dump.splitlines() if not line.startswith("\\"))

    def _replace(self, dump):
        self._primary.execute("CREATE DATABASE restored")
        self._primary.execute(dump, "restored")
        self._primary.execute(f"DROP DATABASE IF EXISTS {NAME} WITH (FORCE)")
        self._primary.execute(f"ALTER DATABASE restored RENAME TO {NAME}")

    def _truncate(self):
        [(tables,)] = self.execute("SELECT string_agg(tablename, ', ') FROM pg_tables WHERE schemaname = 'public'")
        self.execute(f"TRUNCATE {tables}")

    def _start(self, start):
        server = start(self._folder / str(next(self._numbers)), self.log)
        self._cleanup.callback(server.stop)
        return server

    def _configure(self, server):
        for name, value in self._settings.items():
            server.configure(name, value)

    def _route_to(self, server):
        self._primary = server
        self._address.unlink(missing_ok=True)
        self._address.symlink_to(server.folder)
