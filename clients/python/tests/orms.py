"""SQLAlchemy and Django on the table `steps`."""

from contextlib import asynccontextmanager

import django
import psycopg
import sqlalchemy
from django.conf import settings
from django.db import connections, models
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column
from support import resolved

#: The kind of client for each scheme of a URL.
SQLALCHEMY = {
    "postgresql+psycopg": "sync",
    "postgresql+psycopg2": "sync",
    "postgresql+psycopg_async": "asyncio",
    "postgresql+asyncpg": "asyncio",
    "sqlite+pysqlite": "sync",
    "sqlite+aiosqlite": "asyncio",
}
DJANGO = {"django": "sync", "django-pool": "sync", "django-sqlite": "sync"}

settings.configure()
django.setup()


class Base(DeclarativeBase):
    pass


class Step(Base):
    __tablename__ = "steps"
    position: Mapped[int] = mapped_column(primary_key=True)


class DjangoStep(models.Model):
    position = models.BigIntegerField(primary_key=True)

    class Meta:
        app_label, db_table = "tests", "steps"


@asynccontextmanager
async def engine(scheme, address, size, connect_args=None, **options):
    url, given = f"{scheme}:///{address}", {}
    if "sqlite" not in scheme:
        url, given = f"{scheme}://", psycopg.conninfo.conninfo_to_dict(address)
    if "asyncpg" in scheme:
        given["database"] = given.pop("dbname")
        given["server_settings"] = {"options": given.pop("options")} if "options" in given else {}
    create = sqlalchemy.create_engine if SQLALCHEMY[scheme] == "sync" else create_async_engine
    created = create(url, connect_args=given | (connect_args or {}), pool_size=size, max_overflow=0, **options)
    try:
        yield created
        assert created.pool.checkedout() == 0
    finally:
        await resolved(created.dispose())


@asynccontextmanager
async def django_connection(name, address, size, **options):
    if "sqlite" in name:
        default = {"ENGINE": "django.db.backends.sqlite3", "NAME": address}
    else:
        given = psycopg.conninfo.conninfo_to_dict(address)
        pool = {"pool": {"min_size": size, "max_size": size}} if "pool" in name else {}
        given |= pool | options
        default = {"ENGINE": "django.db.backends.postgresql", "NAME": given.pop("dbname"), "OPTIONS": given}
    connections.settings.update(connections.configure_settings({"default": default}))
    try:
        # Each worker has a new thread, in which this is a connection with the new settings.
        yield django.db.connection
    finally:
        if "pool" in name:
            django.db.connection.close_pool()
