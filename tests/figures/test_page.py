"""Blocks are replaced one at a time, and the summary, the headline and the chart follow from them."""

import unittest

import page
import report
from programs import TOP
from sections import PEERS, SECTIONS
from summary import NAMES, summary

TEXT = "a\n<!-- figures: one -->\nold\n<!-- end -->\nb\n<!-- figures: one-more -->\nother\n<!-- end -->\n"
TABLE = "| Nodes | Writers | Rate |\n|---|--:|--:|\n| 3 | 1 | 10 |\n| 3 | 16 | 1,600 |"


class Blocks(unittest.TestCase):
    def test_only_the_named_block_changes(self) -> None:
        once = page.with_block(TEXT, "one", r"new \1")
        self.assertEqual(once, TEXT.replace("old", "\nnew \\1\n"))
        self.assertEqual(page.with_block(once, "one", r"new \1"), once)

    def test_a_missing_repeated_or_unfinished_block_is_refused(self) -> None:
        for text in ("", TEXT + TEXT, TEXT.replace("<!-- end -->", "", 1)):
            self.assertRaises(LookupError, page.with_block, text, "one", "new")

    def test_a_cell_is_found_only_in_a_unique_row(self) -> None:
        text = page.with_block(TEXT, "one", TABLE)
        self.assertEqual(page.cell(text, "one", "Rate", {0: "3", 1: "16"}), "1,600")
        for row in ({0: "3"}, {0: "5"}):
            self.assertRaises(LookupError, page.cell, text, "one", "Rate", row)

    def test_the_manual_has_a_block_for_each_section(self) -> None:
        text = (TOP / "docs/performance.md").read_text(encoding="utf-8")
        for name in SECTIONS:
            page.span(text, name)
        self.assertEqual(text.count("<!-- figures:"), len([*SECTIONS, "summary"]))
        page.span((TOP / "README.md").read_text(encoding="utf-8"), "headline")
        page.span(text, "summary")


class Summary(unittest.TestCase):
    def test_it_has_every_comparison(self) -> None:
        self.assertEqual(set(NAMES), set(PEERS))

    def test_workers_and_projections_are_not_taken_for_appends(self) -> None:
        text = (TOP / "docs/performance.md").read_text(encoding="utf-8")
        for block, name, kind in [
            ("kafka-consumer", "against a commit per batch", "workers, if the consumer commits per batch,"),
            ("inserts", "exact projection", "exact projections"),
        ]:
            line = report.Line(f"{name}, Python (events/s)", "Peer 1", "1 node", "1 node", [5], [10])
            measured = page.with_block(text, block, report.table([line]))
            self.assertIn(f"| {NAMES[block]} | 1 | none | {kind} 0.5 times as fast |", summary(measured))

    def test_a_new_measurement_moves_a_measure_to_its_side(self) -> None:
        text = (TOP / "docs/performance.md").read_text(encoding="utf-8")
        for rate, sides in {
            15_000: "appends 2\N{EN DASH}1,500 | failover 0.5",
            10: "appends (64 writers) 2 | failover 0.5",
            4: "appends (64 writers) 2 | appends (1 writer) 0.4; failover 0.5",
        }.items():
            ours = {"1 writer (events/s)": rate, "64 writers (events/s)": 20, "takeover (ms)": 20}
            lines = [report.Line(name, "Redis 1", "2 of 3 nodes", "no fsync", [it], [10]) for name, it in ours.items()]
            measured = page.with_block(text, "redis", report.table(lines))
            self.assertIn(f"| Redis without fsync | 3 | {sides} |", summary(measured).replace(" times as fast", ""))
