"""The checks of the projection, the resources, the erased bytes, reads and the tally each catch their fault."""

import json
import os
import sqlite3
import tempfile
import unittest
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

from api import Api
from canaries import check_erased
from control import Violation
from ledger import Entry
from projection import ADD, INSERT, TABLES, Row, check_projection
from resources import JUDGED_AFTER, Resources, Sample, judge
from tally import Tally


class Projection(unittest.TestCase):
    ROWS = ((0, "a", "x", 5), (1, "b", "y", 6), (2, "c", "x", 7))

    def check(self, *rows: Row, then: str = "SELECT 1") -> None:
        events = [{"id": key, "subject": account, "data": {"cents": cents}} for _, key, account, cents in self.ROWS]
        with closing(sqlite3.connect(":memory:")) as database:
            for statement in TABLES:
                database.execute(statement)
            for row in rows:
                database.execute(INSERT, row)
                database.execute(ADD, row[2:])
            database.execute(then)
            check_projection(database, [Entry(event, 0, 0, position=at) for at, event in enumerate(events)])

    def test_accounts_may_overtake_each_other(self) -> None:
        a, b, c = self.ROWS
        self.check(b, a, c)

    def test_lost_doubled_reordered_and_altered_rows(self) -> None:
        a, b, c = self.ROWS
        cases = [
            ("lacks", (a, b)),
            ("too many", (a, b, b, c)),
            ("order", (c, b, a)),
            ("lacks", (a, b, (2, "c", "x", 8))),
        ]
        for fault, rows in cases:
            with self.subTest(rows), self.assertRaisesRegex(Violation, fault):
                self.check(*rows)

    def test_a_wrong_balance(self) -> None:
        with self.assertRaisesRegex(Violation, "wrong balances"):
            self.check(*self.ROWS, then="UPDATE balances SET cents = 0 WHERE account = 'y'")


class Levels(unittest.TestCase):
    def judge(self, field: str, growth: Callable[[int], int], seconds: int = 3600) -> str | None:
        level = {"memory_mib": 100, "threads": 20, "sockets": 40, "files": 10, "handlers": 8}
        rows = ({**level, field: level[field] + growth(second)} for second in range(0, seconds, 2))
        return judge("n1", [Sample(2 * nth, **row) for nth, row in enumerate(rows)])

    def test_a_warm_up_peaks_and_the_cache_of_files_are_no_leaks(self) -> None:
        self.assertIsNotNone(self.judge("memory_mib", lambda second: min(second, 600)))
        self.assertIsNotNone(self.judge("threads", lambda second: 50 * (second > 3400)))
        self.assertIsNotNone(self.judge("files", lambda second: second // 28))

    def test_the_handler_pool_may_grow_up_to_its_bound(self) -> None:
        self.assertIn("28 handler threads", str(self.judge("handlers", lambda second: 20 * (second > 2000))))
        with self.assertRaisesRegex(Violation, "leaks.*handlers"):
            self.judge("handlers", lambda second: second // 20)

    def test_each_leak(self) -> None:
        for field, each_hour in [("memory_mib", 64), ("threads", 12), ("sockets", 30), ("files", 160)]:
            with self.subTest(field), self.assertRaisesRegex(Violation, f"leaks.*{field}"):
                self.judge(field, lambda second, rate=each_hour: second * rate // 3600)  # type: ignore[misc]

    def test_backups_that_take_longer_are_no_leak_but_one_in_them_is(self) -> None:
        def samples(leaked_each_hour: int) -> list[Sample]:
            def sample(second: int) -> Sample:
                is_running, leaked = second % 45 < 5 + second / 100, second * leaked_each_hour // 3600
                return Sample(second, 20, 1 + 5 * is_running, 15 * is_running + leaked, 3)

            return [sample(second) for second in range(0, 3600, 2)]

        self.assertIsNotNone(judge("backup", samples(0)))
        with self.assertRaisesRegex(Violation, "leaks: sockets"):
            judge("backup", samples(30))

    def test_a_leak_does_not_hide_the_other_processes(self) -> None:
        resources, leaking, level = Resources(Path(os.devnull)), Mock(), Mock()
        for process, each_minute in [(leaking, 1.8), (level, 0)]:
            resources.samples[process] = [Sample(60 * at, 100 + each_minute * at, 20, 40, 10) for at in range(55)]
        with patch("resources.say") as say:
            found, leaks = resources.report()
        self.assertEqual((found, len(leaks), say.call_count), ([level], 1, 2))

    def test_a_short_life_is_not_judged(self) -> None:
        self.assertIsNone(self.judge("threads", lambda second: 0, JUDGED_AFTER))


class Canaries(unittest.TestCase):
    ERASED, KEPT = "canary-" + 16 * "e", "canary-" + 16 * "0"

    def search(self, content: str) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "chunks").mkdir()
            Path(folder, "chunks/1").write_text(content)
            check_erased([Path(folder)], {self.ERASED}, {self.KEPT})

    def test_only_kept_bytes_pass(self) -> None:
        self.search(f"\0{self.KEPT}\0")

    def test_erased_bytes(self) -> None:
        with self.assertRaisesRegex(Violation, "has erased bytes"):
            self.search(self.KEPT + self.ERASED)

    def test_a_search_that_finds_nothing(self) -> None:
        with self.assertRaisesRegex(Violation, "only 0 of 1"):
            self.search("compressed")

    def test_a_folder_that_vanishes_during_the_search(self) -> None:
        def scandir(path: str, original: Callable[[str], Any] = os.scandir) -> Any:
            if Path(path).name == "replaced":
                os.rmdir(path)
            return original(path)

        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "replaced").mkdir()
            Path(folder, "kept").write_text(self.KEPT)
            with patch("os.scandir", scandir):
                check_erased([Path(folder)], {self.ERASED}, {self.KEPT})


class Reads(unittest.TestCase):
    def read(self, *ends: object) -> list[Any]:
        answers = [f'{{"attempt": {nth}}}\n{json.dumps(end)}\n' for nth, end in enumerate(ends)]
        return Api.read(Mock(_request=Mock(side_effect=answers)), "default", 0).events

    def test_a_read_that_ends_in_an_outage_is_repeated(self) -> None:
        self.assertEqual(self.read({"code": "EV0411", "class": "overloaded"}, {"next": 1}), [{"attempt": 1}])

    def test_any_other_end(self) -> None:
        for end in ({"class": "refused"}, {"position": 1}):
            with self.subTest(end), self.assertRaisesRegex(Violation, "ended with"):
                self.read(end, {"next": 1})


class Coverage(unittest.TestCase):
    def test_what_never_happened(self) -> None:
        tally = Tally()
        tally.add("kills")
        tally.add("freezes", 0)
        with self.assertRaisesRegex(Violation, "never happened: freezes, timers$"):
            tally.require(["kills", "freezes", "timers"])
