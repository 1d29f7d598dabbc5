"""Checks what only the Python clients have, against the node at EVENER_SERVER."""

import asyncio
import os
import socket
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime
from decimal import Decimal
from importlib.resources import files
from uuid import uuid4

import grpc

from evener import AsyncClient, Client, Delivery, EvenerError, Event
from evener.reading import Cursor
from evener.v1 import evener_pb2 as pb


class Blocking(unittest.TestCase):
    def setUp(self) -> None:
        self.client = self.enterContext(Client())

    def test_the_marker_of_a_resumed_backwards_read_covers_what_it_returned(self) -> None:
        self.client.append([Event("t", subject="resumed") for _ in range(2)])
        cursor = Cursor(self.client._servers, pb.ReadRequest(stream="resumed", backwards=True, limit=1), 0, None, None)
        [newest] = next(self.client._pages(cursor)).events
        cursor.request.limit, cursor.is_finished = 1, False
        self.assertGreater(list(self.client._pages(cursor))[-1].marker, newest.position)

    def test_a_tail_waits_longer_after_a_call_that_expired_without_a_page(self) -> None:
        cursor = Cursor(self.client._servers, pb.TailRequest(), 0, None, None)
        expired = grpc.aio.AioRpcError(grpc.StatusCode.DEADLINE_EXCEEDED, grpc.aio.Metadata(), grpc.aio.Metadata())
        for expected in (15, 30, 60, 120, 240, 240):
            server, timeout = cursor.begin()
            self.assertEqual(timeout, expected)
            cursor.ended(server, expired)
        cursor.advance(server, pb.TailResponse())
        self.assertEqual(cursor.begin()[1], 15)

    def test_native_values_are_stored_as_strings(self) -> None:
        key, now = uuid4(), datetime.now(UTC)
        event = Event("t", [key, date(2026, 1, 31), Decimal("1.50")], key, key, time=now)
        self.client.append(event, expect={key: None}, tracking=("file", 0))
        [found] = self.client.read(stream=key)
        self.assertEqual((found.id, found.time), (str(key), now.isoformat()))
        self.assertEqual(found.data, [str(key), "2026-01-31", "1.50"])
        self.assertEqual([self.client.tracked(name) for name in ("file", "other")], [0, None])
        self.assertRaisesRegex(ValueError, "no time zone", self.client.append, Event("t", time=datetime.now()))
        self.assertTrue(files("evener").joinpath("py.typed").is_file())

    def test_unknown_options_are_refused(self) -> None:
        self.assertRaises(TypeError, self.client.work, "p", print, create={"segmnts": 1})
        self.assertRaises(TypeError, self.client.read, criteria=[{"tag": ["a"]}])
        self.assertRaises(TypeError, self.client.decide, list)

    def test_decisions_by_tags_keep_their_rule_and_give_up_at_their_limit(self) -> None:
        seat = {"tags": ["row=1"]}

        def book(_: int) -> None:
            self.client.decide(lambda taken: Event("seat", **seat) if len(taken) < 3 else None, **seat)

        def lose(_: list[Event]) -> Event:
            self.client.append(Event("seat", **seat))
            return Event("late")

        list(ThreadPoolExecutor(8).map(book, range(8)))
        self.assertRaisesRegex(EvenerError, "EV0200", self.client.decide, lose, attempts=2, **seat)
        self.assertEqual(len(list(self.client.read(**seat))), 3 + 2)

    def test_a_silent_server_times_out_or_is_passed_over(self) -> None:
        silent = f"127.0.0.1:{self.enterContext(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}"
        with Client(silent, timeout=0.2) as client:
            for call in client.head, client.admin.status, client.tail().__next__:
                self.assertRaisesRegex(EvenerError, "no answer from", call)
        with Client(f"{silent}, {os.environ['EVENER_SERVER']}") as client:
            self.assertEqual(client.admin.context_create("after-silence")["state"], "done")
        self.assertRaisesRegex(ValueError, "closed", client.head)

    def test_a_tail_outlasts_its_timeout_while_a_server_answers(self) -> None:
        self.client.append(Event("slow", 1))
        with self.client.tail(types=["slow"], limit=2, timeout=2) as tail:
            self.assertEqual(next(tail).data, 1)
            time.sleep(2.1)
            self.client.append(Event("slow", 2))
            self.assertEqual([event.data for event in tail], [2])

    def test_names_stay_text_and_a_wait_says_what_is_missing(self) -> None:
        self.client.append(Event("t"))
        self.client.admin.processor_create("idle", remote=True)
        missing = "has a lag of .*no worker is connected.*EV0606"
        self.assertRaisesRegex(EvenerError, missing, self.client.caught_up, "idle", timeout=0.1)
        self.assertRaisesRegex(EvenerError, "EV0300", self.client.admin.processor_show, "idle/busiest?")
        done = self.client.admin.processor_delete("idle", reason="a&dry_run=true +ü", dry_run=False)
        self.assertEqual(self.client.admin.operations_show(done["operation"])["reason"], "a&dry_run=true +ü")


class Async(unittest.IsolatedAsyncioTestCase):
    async def test_a_tail_continues_after_a_cancelled_wait(self) -> None:
        async with AsyncClient() as client, client.tail(types=["awaited"]) as tail:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(tail), 0.1)
            await client.append(Event("awaited", 1))
            self.assertEqual((await anext(tail)).data, 1)

    async def test_cancelled_work_waits_for_its_handlers_on_the_same_loop(self) -> None:
        loops = []

        async def handle(_: Delivery) -> None:
            working.cancel()
            await asyncio.sleep(0.2)
            loops.append(asyncio.get_running_loop())

        async with AsyncClient() as client:
            await client.append(Event("job"))
            working = asyncio.create_task(client.work("jobs", handle, create={"types": ["job"]}))
            await asyncio.wait([working])
            self.assertEqual((working.cancelled(), loops), (True, [asyncio.get_running_loop()]))
            self.assertEqual((await client.caught_up("jobs"))["set_aside"]["letters"], 0)


unittest.main()
