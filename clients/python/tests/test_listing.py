"""The lists of streams and event types."""

import asyncio

import pytest

from evener import AsyncClient, Client, EvenerError, Event, ListedStream, ListedType


def listed(kind, url, method, **options):
    async def collect():
        async with AsyncClient(url) as client:
            return [entry async for entry in getattr(client, method)(**options)]

    if kind == "asyncio":
        return asyncio.run(collect())
    with Client(url) as client:
        return list(getattr(client, method)(**options))


def test_lists_continue_across_pages(evener_node, evener_client, kind):
    names = [f"n-{nth:04}" for nth in range(2001)]
    for first in range(0, len(names), 500):
        evener_client.append(Event(name, subject=name) for name in names[first : first + 500])
    evener_client.append([Event(names[-1], subject=names[-1]), Event("other", subject="other")])
    streams = [*(ListedStream(name, 0) for name in names[:-1]), ListedStream(names[-1], 1)]
    types = [*(ListedType(name, 1) for name in names[:-1]), ListedType(names[-1], 2)]
    for method, expected in ("streams", streams), ("types", types):
        assert listed(kind, evener_node.url, method, prefix="n-") == expected
        assert listed(kind, evener_node.url, method, prefix="n-", after=names[1000]) == expected[1001:]
        assert len(listed(kind, evener_node.url, method)) == len(names) + 1


def test_each_context_has_its_own_lists(evener_node, evener_client, kind):
    evener_client.admin.context_create("shop")
    evener_client.append(Event("placed", subject="ü/1"), context="shop")
    assert listed(kind, evener_node.url, "streams", context="shop", prefix="ü") == [ListedStream("ü/1", 0)]
    assert listed(kind, evener_node.url, "types", context="shop") == [ListedType("placed", 1)]
    assert listed(kind, evener_node.url, "streams") == []
    with pytest.raises(EvenerError, match="EV0107"):
        listed(kind, evener_node.url, "types", context="missing")
