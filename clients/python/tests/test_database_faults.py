"""Lock conflicts and unusable connections, for which no event is at fault."""

import sqlite3
from contextlib import closing, suppress

import pytest
from databases import POSTGRES, POSTGRES_ORMS, drivers, execute, insert, relay
from support import ONE_ATTEMPT, causes, until

from evener import Event
from evener.checkpoint import checkpoints, sqlite
from evener.v1 import evener_pb2 as pb
from evener.worker import handling

CONFLICT, FAILURE = (pb.Answer.VERDICT_RETRY, True), (pb.Answer.VERDICT_RETRY, False)
PATIENT = {"segments": 1, "retry": {"first": "10ms", "max": "10ms", "attempts": 100}}


@pytest.fixture
def failures(monkeypatch):
    """The verdict and the `conflict` of each answer other than `HANDLED`."""
    seen, failed = [], handling._failed

    def record(*arguments):
        answer = failed(*arguments)
        seen.append((answer.verdict, answer.conflict))
        return answer

    monkeypatch.setattr(handling, "_failed", record)
    return seen


def raising(state):
    return f"$$ BEGIN RAISE SQLSTATE '{state}'; END $$"


@drivers("psycopg", "psycopg-async-pool", "asyncpg", *POSTGRES_ORMS)
def test_a_conflict_is_reported_wherever_it_arises(database, evener_client, failures, caplog):
    database.query(f"CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS {raising('40001')}")
    trigger = "CREATE CONSTRAINT TRIGGER fail AFTER {} FOR EACH ROW EXECUTE FUNCTION fail()"
    places = ["40001", "40P01", "55P03", "wrapped", "swallowed", "continued", "save", "commit", "recovered", "23505"]

    async def handle(delivery):
        match place := places.pop(0) if places else None:
            case "wrapped" | "swallowed" | "continued" | "recovered":
                try:
                    await execute(delivery, "SAVEPOINT own")
                    await execute(delivery, f"DO {raising('40P01')}")
                except Exception as error:
                    if place in ("wrapped", "recovered"):
                        await execute(delivery, "ROLLBACK TO own")
                        raise RuntimeError(place) from (error if place == "wrapped" else None)
                if place == "swallowed":
                    return
            case "save":
                await execute(delivery, trigger.format("UPDATE ON evener_checkpoints"))
            case "commit":
                await execute(delivery, trigger.format("INSERT ON steps INITIALLY DEFERRED"))
            case str():
                await execute(delivery, f"DO {raising(place)}")
        await insert(delivery)

    evener_client.append(Event("t", subject="s"))
    with database.working(handle, create={**PATIENT, "on_error": "stop"}):
        assert until(database.steps) == [0]
    assert failures == [CONFLICT] * 8 + [FAILURE] * 2
    assert sum(record.levelname == "ERROR" for record in caplog.records) == 2


@drivers("sqlite3", "aiosqlite", "sqlite+pysqlite")
def test_a_reader_that_blocks_the_commit_is_a_conflict(database, evener_client, failures, monkeypatch):
    monkeypatch.setattr(sqlite, "BUSY_TIMEOUT_MS", 10)
    reader = sqlite3.connect(database.address, isolation_level=None, check_same_thread=False)

    async def handle(delivery):
        if not failures:
            reader.executescript("BEGIN; SELECT * FROM steps")
        await insert(delivery)

    evener_client.append(Event("t", subject="s"))
    with database.working(handle, engine={"connect_args": {"timeout": 0.01}}, create=PATIENT):
        with closing(reader):
            assert until(lambda: failures)[0] == CONFLICT
        assert until(database.steps) == [0]


@drivers("psycopg", "asyncpg")
@pytest.mark.parametrize("level", ["serializable", "repeatable read"])
def test_segments_do_not_conflict_over_their_checkpoints(database, evener_client, failures, level):
    database.address += "%20-cdefault_transaction_isolation%3D" + level.replace(" ", "%5C%20")
    database.query(f"ALTER TABLE steps ADD CHECK (current_setting('transaction_isolation') = '{level}')")
    with database.working(insert, connections=8, create={**ONE_ATTEMPT, "segments": 8}):
        evener_client.append([Event("t", subject=f"s{n}") for n in range(40)])
        evener_client.caught_up("p")
        # Once PostgreSQL knows that the table is small, it scans all rows.
        database.query("ANALYZE evener_checkpoints")
        evener_client.append([Event("t", subject=f"s{n}") for n in range(40, 200)])
        evener_client.caught_up("p")
    assert (failures, database.steps()) == ([], list(range(200)))


@drivers("psycopg")
@pytest.mark.parametrize("removal", ["DELETE FROM", "DROP TABLE"])
def test_a_missing_checkpoint_fences_the_transaction(database, evener_client, failures, removal):
    async def handle(delivery):
        await insert(delivery)
        if not failures:
            await execute(delivery, f"{removal} evener_checkpoints")

    evener_client.append(Event("t", subject="s"))
    with database.working(handle):
        evener_client.caught_up("p")
    assert (failures, database.steps()) == ([(pb.Answer.VERDICT_UNABLE, False)], [0])


@drivers(*POSTGRES, *POSTGRES_ORMS)
def test_a_lost_or_read_only_connection_is_replaced_without_an_attempt(database, evener_client):
    faults = ["lost", "lost before the save", "read-only"]

    async def handle(delivery):
        await insert(delivery)
        if fault := faults and faults.pop(0):
            lose = "SELECT pg_terminate_backend(pg_backend_pid())"
            with suppress(() if fault == "lost" else Exception):
                await execute(delivery, "SET default_transaction_read_only = on" if fault == "read-only" else lose)

    evener_client.append([Event("t", subject="s") for _ in range(3)])
    with database.working(handle, create=ONE_ATTEMPT):
        evener_client.caught_up("p")
    assert (causes(evener_client), database.steps()) == ({}, [0, 1, 2])


@drivers("psycopg", "asyncpg", "postgresql+psycopg2")
def test_a_silent_connection_is_replaced_within_the_deadline(database, evener_client, monkeypatch):
    monkeypatch.setattr(checkpoints, "DATABASE_WAIT", 1.0)
    create = {**ONE_ATTEMPT, "deadline": "20s"}
    with relay(database.address) as (database.address, silence), database.working(insert, create=create):
        evener_client.append(Event("t", subject="s"))
        evener_client.caught_up("p")
        silence()
        evener_client.append(Event("t", subject="s"))
        evener_client.caught_up("p")
        assert (causes(evener_client), database.steps()) == ({}, [0, 1])


@drivers("psycopg", "asyncpg")
@pytest.mark.parametrize(("own", "in_handler", "in_save"), [("0", 300, "10s"), ("7s", 7, "7s")])
def test_a_transaction_may_be_idle_until_the_deadline(database, evener_client, own, in_handler, in_save):
    setting = "current_setting('idle_in_transaction_session_timeout')"
    database.address += f"%20-cidle_in_transaction_session_timeout%3D{own}"

    async def handle(delivery):
        await execute(delivery, f"INSERT INTO steps VALUES (extract(epoch FROM {setting}::interval))")
        await execute(delivery, f"ALTER TABLE evener_checkpoints ADD CHECK ({setting} = '{in_save}') NOT VALID")

    evener_client.append(Event("t", subject="s"))
    with database.working(handle, create={**ONE_ATTEMPT, "deadline": "5m"}):
        until(lambda: database.steps() or causes(evener_client))
    assert database.steps() == [pytest.approx(in_handler, rel=0.1)]
