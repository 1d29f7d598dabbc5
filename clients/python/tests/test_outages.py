"""Errors of a database that say nothing about the event."""

import asyncio
import re
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

import asyncpg
import orms
import psycopg
import psycopg2
import psycopg_pool
import pytest
import sqlalchemy
from databases import ORMS, POSTGRES_ORMS, drivers, execute, insert
from support import Working, causes, passed, resolved, until

from evener import Event, Retry, SetAside, Sqlite
from evener.checkpoint import outage

TOP = Path(__file__).parents[3]
#: A sequence is dead once its event has used an attempt.
STRICT = {"segments": 1, "retry": {"first": "10ms", "max": "10ms", "attempts": 1}}
#: Linux answers each write to this device with ENOSPC.
FULL_DISK = "COPY (SELECT 1) TO '/dev/full'"
TERMINATE = "SELECT pg_terminate_backend(pg_backend_pid())"


def error_of(function, *arguments, **options):
    with pytest.raises(Exception) as raised:
        function(*arguments, **options)
    return raised.value


@pytest.mark.parametrize(
    "path",
    [
        "node/api/src/handler/checkpoint/outage.rs",
        "clients/typescript/src/checkpoint/outage.ts",
        "docs/reference/projections.md",
    ],
)
def test_all_clients_and_the_manual_have_the_same_lists(path):
    text = (TOP / path).read_text().partition("#[cfg(test)]")[0]
    if path.endswith(".md"):
        text = text.partition("## Outages")[2].partition("These errors are the event's")[0]
    else:
        assert f'"{outage.UNAVAILABLE}"' in text
        assert f'"{outage.LOCK_TABLE_FULL}"' in text
        numbers = re.findall(r"SQLITE_([A-Z]+)\b[\":, ]+(\d+)", text)
        assert {(name, int(number)) for name, number in numbers} == {
            (name, getattr(sqlite3, f"SQLITE_{name}")) for name in outage.SQLITE_OUTAGES
        }
        text = re.search(r"POSTGRES_OUTAGES.*?\];", text, re.DOTALL)[0] + " ".join(f"SQLITE_{it}" for it, _ in numbers)
    assert set(re.findall(r"[\"`]([\dFX][\dA-Z]{4})[\"`]", text)) == set(outage.POSTGRES_OUTAGES)
    assert set(re.findall(r"SQLITE_([A-Z]+)", text)) == set(outage.SQLITE_OUTAGES)


@drivers("psycopg", "asyncpg", *POSTGRES_ORMS)
def test_a_full_disk_or_a_lost_commit_uses_no_attempt_wherever_it_arises(database, evener_client):
    for name, statement in ("fill", FULL_DISK), ("lose", TERMINATE.replace("SELECT", "PERFORM")):
        database.query(f"CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {statement}; END $$")
    trigger = "CREATE CONSTRAINT TRIGGER fail AFTER {} FOR EACH ROW EXECUTE FUNCTION {}()"
    at_commit = "INSERT ON steps INITIALLY DEFERRED"
    # Only the first attempt updates the row of its segment: later ones are recorded as letters.
    places = ["save", "raised", "wrapped", "swallowed", "continued", "commit", "lost commit"]

    async def handle(delivery):
        match place := places.pop(0) if places else None:
            case "raised":
                await execute(delivery, FULL_DISK)
            case "wrapped" | "swallowed" | "continued":
                try:
                    await execute(delivery, "SAVEPOINT own")
                    await execute(delivery, FULL_DISK)
                except Exception as error:
                    if place == "wrapped":
                        await execute(delivery, "ROLLBACK TO own")
                        raise RuntimeError(place) from error
                if place == "swallowed":
                    return
            case "save":
                await execute(delivery, trigger.format("UPDATE ON evener_checkpoints", "fill"))
            case "commit" | "lost commit":
                await execute(delivery, trigger.format(at_commit, "fill" if place == "commit" else "lose"))
        await insert(delivery)

    evener_client.append(Event("t", subject="s"))
    with database.working(handle, create=STRICT):
        evener_client.caught_up("p")
    assert (causes(evener_client), places, database.steps()) == ({}, [], [0])


@drivers("sqlite3", "aiosqlite", "sqlite+pysqlite", *(name for name in ORMS if "sqlite" in name))
def test_a_full_or_read_only_file_uses_no_attempt_and_is_opened_again(database, evener_client):
    # Both settings last as long as their connection.
    faults = ["max_page_count = 1", "query_only = ON"]

    async def handle(delivery):
        if faults:
            await execute(delivery, f"PRAGMA {faults.pop(0)}")
        await execute(delivery, "CREATE TABLE large AS SELECT zeroblob(100000)")
        await insert(delivery)

    evener_client.append(Event("t", subject="s"))
    with database.working(handle, create=STRICT):
        evener_client.caught_up("p")
    assert (causes(evener_client), faults, database.steps()) == ({}, [], [0])


@drivers("sqlite3")
def test_a_file_that_was_read_only_at_the_first_claim_is_opened_again(database, evener_node, evener_client):
    def set_write_version(version):
        with open(database.address, "r+b") as file:
            file.seek(18)
            file.write(bytes([version]))

    def setup(connection):
        connection.execute("SELECT * FROM steps")
        set_write_version(1)

    # A connection that has seen an unknown version stays read-only, as it does after missing permissions.
    set_write_version(3)
    evener_client.append(Event("t", subject="s"))
    with Working("sync", evener_node.url, insert, database=Sqlite(database.address, setup), create=STRICT):
        assert until(database.steps) == [0]


@drivers("psycopg")
def test_what_one_event_can_cause_stays_its_failure(database, evener_client):
    statements = {
        "data": "SELECT 1 / 0",
        "syntax": "nonsense",
        "statement_timeout": "SET LOCAL statement_timeout = 1; SELECT pg_sleep(10)",
        "temp_file_limit": "SET LOCAL temp_file_limit = 0; SELECT count(*) FROM generate_series(1, 1000000)",
        "program_limit_exceeded": "SELECT repeat('x', 2000000000)",
        "too many locks": "SELECT count(pg_advisory_xact_lock(n)) FROM generate_series(1, 100000) AS n",
    }

    def handle(delivery):
        if (subject := delivery.event.subject).startswith("good"):
            return
        if statement := statements.get(subject):
            delivery.transaction.execute(statement)
        with suppress(psycopg.errors.DiskFull), delivery.transaction.transaction():
            delivery.transaction.execute(FULL_DISK)
        if subject == "recovered":
            delivery.transaction.execute("SELECT 1 / 0")
        try:
            with delivery.transaction.transaction():
                delivery.transaction.execute(FULL_DISK)
        except psycopg.errors.DiskFull as error:
            raise (Retry if subject == "Retry" else SetAside)("decided") from error

    subjects = [*statements, "recovered", "Retry", "SetAside"]
    # Without successes of as many other sequences, these failures would look like an outage.
    evener_client.append([Event("t", subject=it) for subject in subjects for it in (subject, f"good-{subject}")])
    with database.working(handle, create=STRICT):
        passed(evener_client)
    assert causes(evener_client).keys() == set(subjects)


@drivers(*(name for name in orms.SQLALCHEMY if "sqlite" not in name))
def test_a_handler_with_its_own_engine_uses_attempts_and_recovers(database, evener_node, evener_client):
    faults, engines, attempts = [FULL_DISK, TERMINATE], [], []
    kind, opened = orms.SQLALCHEMY[database.driver], database.pool(1)

    class Pool:
        async def __aenter__(self):
            engines.append(await opened.__aenter__())

        async def __aexit__(self, *error):
            await opened.__aexit__(*error)

    async def handle(delivery):
        attempts.append(delivery.attempt)
        statement = sqlalchemy.text(faults.pop(0) if faults else "INSERT INTO steps VALUES (0)")
        connection = await resolved(engines[0].connect())
        try:
            await resolved(connection.execute(statement))
            await resolved(connection.commit())
        finally:
            await resolved(connection.close())

    evener_client.append(Event("t", subject="s"))
    with Working(kind, evener_node.url, handle, pool=Pool(), create={"retry": {**STRICT["retry"], "attempts": 3}}):
        until(database.steps)
    assert (attempts, database.steps()) == ([1, 2, 3], [0])


def test_a_failure_to_connect_is_an_outage_although_it_has_no_state(postgres, tmp_path):
    async def connect():
        await asyncpg.connect(host=str(tmp_path))

    with psycopg_pool.ConnectionPool(postgres, min_size=1, max_size=1) as pool, pool.connection():
        errors = [error_of(pool.getconn, 0.01)]
    engine = sqlalchemy.create_engine(f"sqlite:///{tmp_path}/a", pool_size=1, max_overflow=0, pool_timeout=0.01)
    with engine.connect():
        errors.append(error_of(engine.connect))
    errors.append(error_of(asyncio.run, connect()))
    for driver in psycopg, psycopg2:
        errors += [error_of(driver.connect, postgres, **it) for it in ({"host": str(tmp_path)}, {"dbname": "missing"})]
        with closing(driver.connect(postgres)) as connection:
            errors += [error_of(connection.cursor().execute, TERMINATE), error_of(connection.cursor)]
    assert [error for error in errors if outage.outage_in(error) is None] == []


def test_other_errors_without_a_state_are_no_outages(postgres, tmp_path):
    errors = [error_of(open, tmp_path / "missing"), ConnectionRefusedError(), RuntimeError("disk I/O error")]
    with psycopg.connect(postgres) as connection:
        errors.append(error_of(connection.execute, f"SELECT 1 IN ({', '.join(['%s'] * 70_000)})", [1] * 70_000))
    assert [error for error in errors if outage.outage_in(error) is not None] == []


def test_a_missing_or_damaged_file_is_an_outage(tmp_path):
    def read(name):
        with closing(sqlite3.connect(tmp_path / name)) as connection:
            connection.execute("SELECT * FROM steps").fetchall()

    with closing(sqlite3.connect(tmp_path / "whole")) as connection:
        connection.execute("CREATE TABLE steps AS SELECT 1")
    (tmp_path / "damaged").write_bytes((tmp_path / "whole").read_bytes()[:4096] + b"x" * 4096)
    (tmp_path / "other").write_bytes(b"x" * 4096)
    found = [outage.outage_in(error_of(read, name)) for name in ("no/folder", "damaged", "other", "empty")]
    assert [it and it.sqlite_errorname for it in found] == ["SQLITE_CANTOPEN", "SQLITE_CORRUPT", "SQLITE_NOTADB", None]
