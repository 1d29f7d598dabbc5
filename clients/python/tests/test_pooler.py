"""Projections behind PgBouncer in transaction mode, and without it."""

import asyncio

import asyncpg
import psycopg
import pytest
import sqlalchemy
from databases import EVERY_POSTGRES, POSTGRES, drivers, pooler
from support import TIMEOUT, causes, resolved

from evener import AsyncClient, Event
from evener.checkpoint.asyncpg import AsyncpgDriver

ONE_ATTEMPT = {"segments": 4, "retry": {"attempts": 1}}


async def write(connection, table, position):
    """Inserts a row, in one of the ways that prepare a statement."""
    if isinstance(connection, psycopg.BaseConnection):
        sql = f"INSERT INTO {table} VALUES (%s)"
        if position % 2:
            await resolved(connection.cursor().executemany(sql, [(position,)]))
        else:
            await resolved(connection.execute(sql, (position,)))
        return
    sql = f"INSERT INTO {table} VALUES ($1) RETURNING 1"
    match position % 5:
        case 0:
            await connection.execute(sql, position)
        case 1:
            await connection.executemany(sql, [(position,)])
        case 2:
            await (await connection.prepare(sql)).fetch(position)
        case 3:
            await (await connection.cursor(sql, position)).fetch(2)
        case 4:
            await connection.copy_records_to_table(table, records=[(position,)])


@drivers(*POSTGRES)
def test_each_row_reaches_its_table_behind_a_pooler(database, evener_client):
    database.query("CREATE TABLE others (position BIGINT)")

    async def handle(delivery):
        position = delivery.event.position
        await write(delivery.transaction, "steps" if position % 3 else "others", position)

    evener_client.append([Event("t", subject=f"s{n}") for n in range(120)])
    with pooler(database.address) as database.address:
        with database.working(handle, connections=4, create=ONE_ATTEMPT):
            evener_client.caught_up("p")
        assert causes(evener_client) == {}
        assert database.steps() == [n for n in range(120) if n % 3]
        assert database.query("SELECT position FROM others ORDER BY 1") == list(range(0, 120, 3))
        assert database.query("SELECT statement FROM pg_prepared_statements") == []


@drivers(*(name for name in EVERY_POSTGRES if name not in POSTGRES))
@pytest.mark.parametrize("is_tuned", [False, True])
def test_each_row_of_an_orm_reaches_its_table_behind_a_pooler(database, evener_client, caplog, is_tuned):
    def write(session, table, position):
        statement = sqlalchemy.text(f"INSERT INTO {table} VALUES (:position)")
        session.execute(statement, [{"position": position}] * (1 + position % 2))
        session.execute(sqlalchemy.text(f"SELECT * FROM {table} LIMIT 1").execution_options(stream_results=True)).all()

    def handle(delivery):
        transaction, position = delivery.transaction, delivery.event.position
        table = "steps" if position % 3 else "others"
        if "django" in database.driver:
            with transaction.cursor() as cursor:
                return cursor.executemany(f"INSERT INTO {table} VALUES (%s)", [[position]] * (1 + position % 2))
        if hasattr(transaction, "run_sync"):
            return transaction.run_sync(write, table, position)
        return write(transaction, table, position)

    database.query("CREATE TABLE others (position BIGINT)")
    prepares = {"server_side_binding": True, "prepare_threshold": 1}
    engine = prepares if "django" in database.driver else {"pool_pre_ping": True}
    expected = [n for n in range(120) for _ in range(1 + n % 2)]
    evener_client.append([Event("t", subject=f"s{n}") for n in range(120)])
    with pooler(database.address) as database.address:
        with database.working(handle, 4, engine if is_tuned else {}, create=ONE_ATTEMPT, share_transactions=is_tuned):
            evener_client.caught_up("p")
        assert causes(evener_client) == {}
        assert database.steps() == [n for n in expected if n % 3]
        assert database.query("SELECT position FROM others ORDER BY 1") == [n for n in expected if n % 3 == 0]
    assert "prepared statement" not in caplog.text


@drivers("psycopg-async-pool", "asyncpg")
@pytest.mark.parametrize("is_pooled", [False, True])
def test_only_the_workers_transactions_behind_a_pooler_go_unprepared(database, evener_node, is_pooled):
    found = []

    async def look(connection):
        await write(connection, "steps", 1)
        sql = "SELECT 1 FROM pg_prepared_statements WHERE statement LIKE 'INSERT INTO steps%'"
        result = await connection.execute(sql)
        found.append(result == "SELECT 1" if database.driver == "asyncpg" else result.rowcount == 1)

    async def main():
        async with database.pool(1) as pool:
            async with AsyncClient(evener_node.url) as client:
                await client.admin.processor_create("p", remote=True, segments=1)
                await client.append(Event("t"))
                work = asyncio.create_task(client.work("p", lambda it: look(it.transaction), database=pool))
                await client.caught_up("p")
            await work
            borrowed = pool.acquire() if database.driver == "asyncpg" else pool.connection()
            async with borrowed as connection, connection.transaction():
                await look(connection)

    with pooler(database.address) as url:
        database.address = url if is_pooled else database.address
        asyncio.run(main())
    assert found == [not is_pooled, True]


@drivers("asyncpg")
@pytest.mark.parametrize("member", ["_get_statement", "_get_unique_id"])
def test_an_asyncpg_whose_cache_stays_on_is_refused_only_behind_a_pooler(database, monkeypatch, member):
    async def begin():
        async with database.pool(1) as pool:
            session = await AsyncpgDriver(pool).acquire(TIMEOUT)
            try:
                await session.begin("SELECT 1")
            finally:
                await session.abort()

    monkeypatch.delattr(asyncpg.Connection, member)
    asyncio.run(begin())
    with pooler(database.address) as database.address, pytest.raises(RuntimeError, match="use psycopg"):
        asyncio.run(begin())


@pytest.mark.parametrize("member", ["pool.PoolConnectionProxy._con", "Connection.add_query_logger"])
def test_an_unsupported_asyncpg_is_refused_before_it_connects(monkeypatch, member):
    monkeypatch.delattr(f"asyncpg.{member}")
    with pytest.raises(ImportError, match="use psycopg"):
        AsyncpgDriver(None)
