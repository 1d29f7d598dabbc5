"""Each section turns a sample of its output into a table."""

import json
import tempfile
import unittest
from pathlib import Path
from typing import Any

import page
from results import Results, medians
from sections import PEERS, SECTIONS, Section
from tables import table


def sample(fields: str, **others: Any) -> dict[str, Any]:
    """Returns an object in which each of the fields is 2,000."""
    return dict.fromkeys(fields.split(), 2000) | others


def appends(nodes: int, rate: float) -> Any:
    loads = ((1024, 1), (16, 100))
    rows = [
        sample("p50_us cpu_s_per_million", nodes=nodes, writers=n, batch=b, events_per_s=rate * b) for n, b in loads
    ]
    return {"baseline": sample("fdatasync_per_s"), "rows": rows}


def process(*works: str) -> Any:
    rows = [sample("events_per_s events_per_cpu_s", nodes=n, work=work, segments=16) for n in (1, 3) for work in works]
    return {"rows": rows}


def takeover(scenario: str) -> Any:
    return {"rows": [sample("slowest_ms slowest_append_ms handled_again rounds", scenario=scenario, slowest_p50_ms=85)]}


def line(name: str, durability: str, theirs: float) -> Any:
    values = {"ours": [10, 20, 30], "theirs": [theirs] * 3}
    return {"name": name, "peer": "Peer 1", "our_durability": "fsync", "their_durability": durability, **values}


STEADY = sample("cpu_us_per_event entries_per_event p50_ms p99_ms")
SHAPE = sample("control loaded factor refusals elections peak_memory_mb", unit="per second", claims_lost=None)
GROWTH = {
    "rows": [sample("events appended_per_s cpu_s_per_million memory_mb rare_us absent_us overhead_bytes")] * 11,
    "cold": [sample("cold_rare_us")],
    "restarted": sample("start_ms started_memory_mb"),
    "peak_memory_mb": 300,
}
TIMERS = "pending set_per_s memory_mb restart_s burst_per_s batched_per_s"
RATES = [{"worker": "Python", "single": [1, 2, 3], "shared": [2, 3, 4], "batches": [4, 5, 6]}]
LINES = [
    line("64 writers (events/s)", "fsync on 3 of 3 nodes", 10),
    line("64 writers (events/s)", "3 of 3 nodes, no fsync", 40),
    line("64 writers (events/s)", "fsync on 1 node", 5),
    line("64 clients (commands/s)", "fsync on 1 node", 80),
    line("takeover (ms)", "fsync on 1 node", 30_000),
]
ARCHIVE = """without an archive
  log        654 MiB, 335,750 events; 0 MiB archived
  disk use   665 MiB per node
  replay     21,300 events/s, one segment with a handler program
  read       85,800 events/s, over HTTP
  join       17.4 s
  erasure    22.0 s for every second event; then 340 MiB per node
  append p99 17.50 ms during it, 7.80 ms before: 2.2x
"""

#: The output of each command of each section.
OUTPUTS: dict[str, list[Any]] = {
    "appends": [appends(0, 9), appends(3, 66_349), appends(3, 33_000)],
    "conditions": [{"rows": [sample("appends_per_s other_p50_us other_p99_us", conditions="whole-log")]}],
    "reads": [[sample("events_per_s", reader="in process, packed")]],
    "decisions": [[sample("clients commands_per_s pure_per_s")]],
    "everyday": [STEADY, STEADY],
    "stalls": [STEADY | {"stalls": sample("seconds slowest_event_ms slowest_sync_ms")}],
    "loads": [[SHAPE | {"work": "appends beside 400 tails"}], [SHAPE | {"work": "320 scans in flight"}]],
    "processing": [process("handle", "replay")],
    "handlers": [process("handle", "exec", "emit")],
    "set-aside": [sample("sequences baseline_ns set_aside_ns")],
    "segments": [sample("bytes_per_segment even_s", rows=[sample("segments cpu_percent")])],
    "scaling": [
        [
            sample("count events_per_s of_linear", situation="workers", on="workers"),
            sample("figure", situation="pause", of="calls begin late"),
        ]
    ],
    "timers": [[sample(f"{TIMERS} append_p50_ms append_p99_ms late_p50_ms late_p99_ms")]],
    "failover": [takeover("other-segments"), takeover("leader-killed"), takeover("leader-frozen")],
    "join": [sample("log_mb caught_up_s before_p50_us before_p99_us joining_p50_us joining_p99_us")],
    "growth": [GROWTH],
    "memory": [GROWTH],
    **{peer: [LINES] for peer in PEERS},
    "archive": [ARCHIVE * 2],
    "erasures": ["downloaded, MiB           83.0    85.0   1.02x\n"],
    "managers": [[line("Python (events/s)", "fsync on 1 node", 50)]],
    "workers": [RATES],
    "waits": [[{"handler": "empty", "append_ms": 1, "handler_ms": 2, "wait_ms": 3}]],
    "databases": ["writers  events of each append  condition  MongoDB events/s  PostgreSQL events/s\n64 1 true 4 12\n"],
    "rust-worker": [RATES],
}


def rendered(name: str) -> str:
    section = SECTIONS[name]
    with tempfile.TemporaryDirectory() as folder:
        Results(Path(folder), "Evener 1.2.3", 2, False, section.runs, section.lines(False)).save()
        results = Results.load(Path(folder))
        for command, output in zip(section.commands, OUTPUTS[name], strict=True):
            for run in range(section.runs):
                results.file(command, run).write_text(output if isinstance(output, str) else json.dumps(output))
        return f"<!-- figures: {name} -->\n{section.render(results)}\n\n{results.label()}\n<!-- end -->\n"


class Tables(unittest.TestCase):
    def test_each_block_has_a_table_its_commands_and_the_version(self) -> None:
        for name, section in SECTIONS.items():
            with self.subTest(name):
                text = rendered(name)
                self.assertGreater(len(page.rows(text, name)), 1)
                for part in ("Measured with Evener 1.2.3 on 2 cores", *section.lines(False).values()):
                    self.assertIn(part, text)

    def test_figures_are_converted_to_the_units_of_their_columns(self) -> None:
        for name, row in {
            "appends": "| 3 | 1,024 | 1 | 66,300 | 66,300\N{EN DASH}66,300 | 2 | 2,000 | 0.5 |",
            "processing": "| 3 | 2,000 | 2,000 | 500 |",
            "managers": "| Python | 50 | 50\N{EN DASH}50 | 20 | 10\N{EN DASH}30 |",
            "waits": "| does nothing | 1 | 2 | 3 | 1.5 |",
            "archive": "| append p99 before the erasure, ms | 7.8 | 7.8 |",
            "erasures": "| downloaded, MiB | 83 | 85 | 1.02 |",
            "databases": "| 64 | one event, with a condition | 12 | 4 |",
        }.items():
            self.assertIn(row, rendered(name))

    def test_the_headline_and_the_chart_quote_the_tables(self) -> None:
        text = "".join(map(rendered, SECTIONS))
        headline = " ".join(page.headline(text).split())
        for part in ("store 66,300 events/s", "or 6,630,000 in", "deliver 2,000 ", "by 85 ms", "1.2.3 on 2 cores."):
            self.assertIn(part, headline)
        self.assertRegex(headline, r"three nodes 2 times .* 0\.5 times .* one node 4 times .* run 0\.25 times")
        self.assertIn(">1,500\N{MULTIPLICATION SIGN}</text>", page.chart(text))

    def test_a_table_without_rows_or_with_a_missing_cell_is_refused(self) -> None:
        self.assertRaises(ValueError, table, "A | B", [])
        self.assertRaises(ValueError, table, "A | B", [["a", 1], ["b"]])

    def test_each_number_is_the_median_of_its_runs(self) -> None:
        runs = [{"rows": [{"name": "a", "x": x, "y": y, "z": None}]} for x, y in ((1, 9), (5, 2.5), (3, 1))]
        self.assertEqual(medians(runs), {"rows": [{"name": "a", "x": 3, "y": 2.5, "z": None}]})

    def test_a_quick_run_has_its_own_sizes(self) -> None:
        section = Section(str, {"a": "x --for {5s|1s} {|--shrink 2} -o json"})
        self.assertEqual(section.lines(False), {"a": "x --for 5s -o json"})
        self.assertEqual(section.lines(True), {"a": "x --for 1s --shrink 2 -o json"})
