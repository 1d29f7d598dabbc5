"""The generated blocks of a page.

The README's headline and the chart are derived from the page's tables instead of from results, so that they agree
with it whichever sections a run has measured.
"""

import re
import textwrap
from dataclasses import dataclass, field

import report

CHARTED = ("kafka", "nats", "redis", "umadb", "postgres", "kafka-bridge", "rabbitmq-bridge")
WIDTH = 130


def span(page: str, name: str) -> tuple[int, int]:
    """Returns where the text between the markers of a block begins and ends."""
    # The text has no marker, so a lost end cannot make a block swallow the prose up to the next one.
    found = list(re.finditer(rf"<!-- figures: {name} -->\n((?:(?!<!--).)*)<!-- end -->", page, re.DOTALL))
    if len(found) != 1:
        raise LookupError(f"expected one block from `<!-- figures: {name} -->` to `<!-- end -->`, found {len(found)}")
    return found[0].span(1)


def block(page: str, name: str) -> str:
    return page[slice(*span(page, name))]


def with_block(page: str, name: str, text: str) -> str:
    begin, end = span(page, name)
    return f"{page[:begin]}\n{text}\n\n{page[end:]}"


def rows(page: str, name: str) -> list[list[str]]:
    """Returns the cells of a block's table, beginning with its heads."""
    lines = (line for line in block(page, name).splitlines() if line.startswith("| "))
    return [[cell.strip() for cell in line[1:-1].split("|")] for line in lines]


def cell(page: str, name: str, head: str, at: dict[int, str]) -> str:
    """Returns the cell under `head` in the one row whose columns have the values `at`."""
    heads, *body = rows(page, name)
    found = [row for row in body if all(row[column] == value for column, value in at.items())]
    if len(found) != 1:
        raise LookupError(f"expected one row with {', '.join(at.values())} in the block {name}, found {len(found)}")
    return found[0][heads.index(head)]


def headline(page: str) -> str:
    def ratio(peer: str, measure: str, durability: str) -> str:
        return cell(page, peer, "Ratio", {1: measure, 5: durability})

    writers = "64 writers (events/s)"
    rates = (
        f"Three nodes on one machine store {cell(page, 'appends', 'Events/s', {0: '3', 1: '1,024'})} events/s "
        f"from 1,024 writers of single events, or {cell(page, 'appends', 'Events/s', {0: '3', 1: '16'})} in batches "
        f"of 100. They deliver {cell(page, 'processing', 'Events/s', {0: '3'})} events/s to an empty handler. "
        f"Killing the leader typically delays events by {cell(page, 'failover', 'Median, ms', {0: 'leader killed'})} "
        "ms."
    )
    peers = (
        "[Side by side](docs/performance.md), 64 writers append to three nodes "
        f"{ratio('kafka', writers, 'fsync on 3 of 3 nodes')} times as fast as to Kafka with an fsync for each message, "
        f"and {ratio('kafka', writers, '3 of 3 nodes, no fsync')} times as fast as to Kafka without fsync. "
        f"They append to one node {ratio('postgres', writers, 'fsync on 1 node')} times as fast as to a table in one "
        "PostgreSQL server. Their commands, which first load 20 events, run "
        f"{ratio('postgres', '64 clients (commands/s)', 'fsync on 1 node')} times as fast on that node as on the table."
    )
    labels = (block(page, name) for name in ("appends", "processing", "failover", "kafka", "postgres"))
    builds = dict.fromkeys(re.findall(r"Measured with (.+?) on (\d+) cores", label)[0] for label in labels)
    names, cores = (" and ".join(dict.fromkeys(column)) for column in zip(*builds, strict=True))
    paragraphs = [rates, f"{peers} Measured with {names} on {cores} cores."]
    return "\n\n".join(textwrap.fill(text, WIDTH, break_on_hyphens=False) for text in paragraphs)


@dataclass
class Bar(report.Line):
    """A line of which only the lowest, the median and the highest ratio are known."""

    known: list[float] = field(default_factory=list)

    def ratios(self) -> list[float]:
        return self.known


def chart(page: str) -> str:
    bars: list[report.Line] = []
    for name in CHARTED:
        for peer, measure, _, ours, _, theirs, ratio, extremes in rows(page, name)[1:]:
            known = [float(number.replace(",", "")) for number in (ratio, *extremes.split(" to "))]
            bars.append(Bar(measure, peer, ours, theirs, known=known))
    return report.chart(bars)
