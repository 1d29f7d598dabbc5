import os
from collections.abc import Iterator
from uuid import uuid4

import psycopg
import pytest
from databases import Database

pytest_plugins = ["pytester"]


@pytest.fixture(params=["sync", "asyncio"])
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def postgres() -> Iterator[str]:
    """The URL of EVENER_TEST_POSTGRES, with a new schema as its search_path."""
    url, schema = os.environ.get("EVENER_TEST_POSTGRES"), f"test_{uuid4().hex}"
    assert url, "set EVENER_TEST_POSTGRES to the URL of a PostgreSQL database"
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"CREATE SCHEMA {schema}")
        yield f"{url}{'&' if '?' in url else '?'}options=-csearch_path%3D{schema}"
        connection.execute(f"DROP SCHEMA {schema} CASCADE")


@pytest.fixture
def database(request, evener_node, tmp_path):
    address = str(tmp_path / "steps.db") if "sqlite" in request.param else request.getfixturevalue("postgres")
    return Database(request.param, address, evener_node)
