"""The pytest fixtures of Evener.

pytest loads this module in every run, so it is outside the package and imports it, with gRPC, only on first use.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from evener import Client
    from evener.testing import Node


@pytest.fixture
def evener_node() -> Iterator[Node]:
    """An empty node for this test, at `evener_node.url`.

    Its program is EVENER_BINARY, else that of the wheel `evener-cli`, else `evener` in PATH.
    """
    from evener.testing import Node

    try:
        node = Node()
    except FileNotFoundError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    with node:
        yield node


@pytest.fixture
def evener_client(evener_node: Node) -> Iterator[Client]:
    """A client of `evener_node`."""
    from evener import Client

    with Client(evener_node.url) as client:
        yield client
