"""What a handler changes on its connection reaches no later call with sharing, and lasts without it."""

import psycopg
import psycopg2.extensions
import psycopg2.extras
import pytest
import sqlalchemy
from asgiref.sync import sync_to_async
from databases import drivers, insert
from django.db import transaction
from orms import DJANGO, SQLALCHEMY
from psycopg.types.string import TextLoader
from support import ONE_ATTEMPT, causes, resolved

from evener import Event

EVENTS = 8


@pytest.fixture
def check(database, evener_client, caplog):
    """Projects events whose handlers `look` at their transaction, and then `change` it. All must see the same."""

    def run(look, change, *, stays_shared=True):
        seen = []

        async def handle(delivery):
            seen.append(await resolved(look(delivery.transaction)))
            await insert(delivery)
            await resolved(change(delivery.transaction))

        evener_client.append([Event("t", subject="s") for _ in range(EVENTS)])
        with database.working(handle, create=ONE_ATTEMPT, share_transactions=True):
            evener_client.caught_up("p", timeout=20)
        assert (causes(evener_client), seen) == ({}, seen[:1] * len(seen))
        assert database.steps() == list(range(EVENTS))
        failures = [message for message in caplog.messages if "repeated alone" in message]
        assert all("cannot be undone" in message and not stays_shared for message in failures), failures

    return run


def in_session(function):
    """Returns a function of a blocking `Session` as one that also takes an `AsyncSession`."""
    return lambda session: session.run_sync(function) if hasattr(session, "run_sync") else function(session)


def native_of(given):
    if hasattr(given, "vendor"):
        return given.connection
    return given.connection().connection.driver_connection if isinstance(given, sqlalchemy.orm.Session) else given


def look_at_native(given):
    native = native_of(given)
    names = ["row_factory", "text_factory", "cursor_factory", "server_cursor_factory", "prepare_threshold", "tenant"]
    seen = {name: getattr(native, name, None) for name in names}
    for name in ("string_types", "_notice_handlers", "_log_listeners", "_query_loggers"):
        seen[name] = len(getattr(native, name, ()))
    if isinstance(native, psycopg.BaseConnection):
        seen["loader"] = native.adapters.get_loader(psycopg.postgres.types["int8"].oid, psycopg.pq.Format.TEXT)
    return seen


def change_native(given):
    native = native_of(given)
    match type(native).__module__.partition(".")[0]:
        case "psycopg":
            native.row_factory, native.cursor_factory, native.server_cursor_factory = id, id, id
            native.prepare_threshold, native.tenant = 77, "a"
            native.adapters.register_loader("int8", TextLoader)
            native.add_notice_handler(id)
        case "psycopg2":
            native.cursor_factory = psycopg2.extras.DictCursor
            psycopg2.extensions.register_type(psycopg2.extensions.new_type((20,), "TEXT", lambda it, _: it), native)
        case "asyncpg":
            native.add_log_listener(lambda *_: None)
            native.add_query_logger(lambda _: None)
        case _:
            native.row_factory, native.text_factory = lambda *_: None, bytes


@drivers("psycopg", "psycopg-async-pool", "sqlite3", "aiosqlite", *SQLALCHEMY, *DJANGO)
def test_factories_adapters_and_listeners_of_the_driver(check, database):
    if database.driver in ("sqlite3", "aiosqlite"):
        # The function of `setup` belongs to its connection.
        check(lambda it: (it.row_factory(None, None), it.text_factory), change_native)
    else:
        check(in_session(look_at_native), in_session(change_native))


@drivers("asyncpg")
def test_listeners_of_asyncpg(check):
    check(lambda it: look_at_native(it._con), lambda it: change_native(it._con))


@drivers("asyncpg", "postgresql+asyncpg")
def test_codecs_of_asyncpg(check):
    async def native(given):
        return await resolved(in_session(native_of)(given))

    async def look(given):
        return await (await native(given)).fetchval("SELECT 1::int8")

    async def change(given):
        await (await native(given)).set_type_codec("int8", schema="pg_catalog", encoder=str, decoder=str)

    check(look, change, stays_shared=False)


@drivers("sqlite3", "aiosqlite")
def test_functions_of_sqlite(check):
    async def look(connection):
        cursor = await resolved(connection.execute("SELECT lower('A')"))
        cursor.row_factory = None
        return await resolved(cursor.fetchall())

    check(look, lambda it: it.create_function("lower", 1, str), stays_shared=False)


@drivers("postgresql+psycopg", "postgresql+asyncpg", "sqlite+pysqlite")
def test_options_and_info_of_sqlalchemy(check):
    def look(session):
        connection = session.connection()
        options = dict(connection.get_execution_options()), connection.in_nested_transaction()
        return options, dict(session.info), dict(connection.info), session.autoflush

    def change(session):
        connection = session.connection()
        connection.execution_options(schema_translate_map={None: "tenant"}, logging_token="a", own=1)
        session.info["tenant"] = connection.info["tenant"] = "a"
        session.autoflush = False
        connection.begin_nested()

    check(in_session(look), in_session(change))


@drivers("postgresql+psycopg", "sqlite+aiosqlite")
def test_listeners_of_sqlalchemy(check):
    def look(session):
        return session.scalar(sqlalchemy.text("SELECT 1"))

    def rewrite(_connection, _cursor, statement, parameters, *_):
        return statement.replace("SELECT 1", "SELECT 2"), parameters

    def change(session):
        sqlalchemy.event.listen(session.connection(), "before_cursor_execute", rewrite, retval=True)

    check(in_session(look), in_session(change), stays_shared=False)


@drivers(*DJANGO)
def test_wrappers_callbacks_and_attributes_of_django(check):
    committed = []

    def look(connection):
        return len(connection.execute_wrappers), len(connection.run_on_commit), getattr(connection, "tenant", None)

    def change(connection):
        connection.execute_wrappers.append(lambda execute, *arguments: execute(*arguments))
        connection.tenant = "a"
        transaction.on_commit(lambda: committed.append(setattr(connection, "tenant", "b")))

    check(look, sync_to_async(change))
    assert len(committed) == EVENTS


@pytest.fixture
def project(database, evener_client):
    """Projects events without sharing, on one connection."""

    def run(handle):
        evener_client.append([Event("t", subject="s") for _ in range(EVENTS)])
        with database.working(handle, create=ONE_ATTEMPT):
            evener_client.caught_up("p", timeout=20)
        assert (causes(evener_client), database.steps()) == ({}, list(range(EVENTS)))

    return run


@drivers("psycopg-pool", "psycopg-async-pool", "asyncpg", "sqlite3", "aiosqlite", *SQLALCHEMY, "django-pool")
def test_without_sharing_a_handler_may_configure_its_connection_once(project):
    seen = []

    async def configure(native):
        match type(native).__module__.partition(".")[0]:
            case "psycopg":
                native.adapters.register_loader("int8", TextLoader)
            case "psycopg2":
                psycopg2.extensions.register_type(psycopg2.extensions.new_type((20,), "TEXT", lambda it, _: it), native)
            case "asyncpg":
                await native.set_type_codec("int8", schema="pg_catalog", encoder=str, decoder=str)
            case _:
                native.text_factory = bytes
                await resolved(native.create_function("lower", 1, str.upper))

    async def look(native):
        if hasattr(native, "fetchval"):
            return await native.fetchval("SELECT 1::int8")
        cursor = await resolved(native.cursor())
        if hasattr(cursor, "row_factory"):
            cursor.row_factory = psycopg.rows.tuple_row if isinstance(native, psycopg.BaseConnection) else None
        await resolved(cursor.execute("SELECT 1::int8" if hasattr(native, "info") else "SELECT lower('a')"))
        return (await resolved(cursor.fetchall()))[0][0]

    async def handle(delivery):
        await insert(delivery)
        given = delivery.transaction
        native = await given.run_sync(native_of) if hasattr(given, "run_sync") else native_of(given)
        if not seen:
            await configure(native)
        seen.append(await look(native))

    project(handle)
    assert seen in (["1"] * EVENTS, [b"A"] * EVENTS)


@drivers("postgresql+psycopg", "sqlite+aiosqlite")
def test_without_sharing_the_info_of_sqlalchemy_describes_its_connection(project):
    def prepare(session):
        connection = session.connection()
        if not connection.info.setdefault("uses", 0):
            connection.exec_driver_sql("CREATE TEMP TABLE staging (n INTEGER)")
        connection.info["uses"] += 1

    async def handle(delivery):
        await resolved(in_session(prepare)(delivery.transaction))
        await insert(delivery)

    project(handle)
