"""The check of a database whose connections are busy with handlers."""

import asyncio

from databases import EVERY_DRIVER, drivers, insert
from support import until

from evener import Event
from evener.checkpoint.checkpoints import Checkpoints

SEGMENTS = 16


@drivers(*(name for name in EVERY_DRIVER if name not in ("psycopg", "psycopg-async", "django")))
def test_a_check_overtakes_the_handlers_that_wait_for_a_connection(database, evener_client, monkeypatch):
    begun, overtaken, claim = [], [], Checkpoints.claim

    async def handle(delivery):
        begun.append(delivery.segment)
        await insert(delivery)
        await asyncio.sleep(0.1)

    async def counting(*arguments):
        before = len(begun)
        answer = await claim(*arguments)
        overtaken.append(len(begun) - before)
        return answer

    evener_client.append([Event("t", subject=f"s{n}") for n in range(1000)])
    with database.working(handle, create={"segments": SEGMENTS}):
        until(lambda: len(set(begun)) == SEGMENTS)
        monkeypatch.setattr(Checkpoints, "claim", counting)
        until(lambda: evener_client.admin.processor_show("p") and len(overtaken) >= 3)
    # One handler may get the connection just as the check arrives, and another just as it ends.
    assert max(overtaken) <= 2
