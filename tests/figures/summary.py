"""The table that opens the page: where Evener is ahead and where it is behind, according to the page's comparisons."""

import re
from collections.abc import Callable
from typing import NamedTuple

from page import rows
from report import figure
from tables import table

#: The name of each comparison. Comparisons with the same name share a row.
NAMES = {
    "kafka": "Kafka",
    "nats": "NATS JetStream",
    "redis": "Redis",
    "umadb": "UmaDB",
    "postgres": "PostgreSQL",
    "postgres-uncached": "PostgreSQL, with data beyond the servers' caches",
    "postgres-standby": "PostgreSQL with a standby",
    "psycopg": "PostgreSQL, from Python and TypeScript",
    "pg": "PostgreSQL, from Python and TypeScript",
    "kafka-consumer": "Kafka's consumers",
    "parallel-consumer": "Confluent's Parallel Consumer",
    "inserts": "PostgreSQL inserts without checkpoints",
    "axon": "Axon on JPA",
    "axon-processors": "Axon on JPA",
    "kafka-bridge": "Kafka's benchmark tools",
    "rabbitmq-bridge": "RabbitMQ's benchmark tool",
}
#: The peer of a line that compares Evener with no other system.
IDEAL = "The ideal rate"
#: The kind of a measure is that of the first pattern that its name contains.
KINDS = {
    "bridge": "bridges",
    "commit per batch": "workers, if the consumer commits per batch,",
    "commit per message": "workers, if the consumer commits per message,",
    "instances": "handlers that wait",
    "exact projection": "exact projections",
    "catch-up": "catch-up",
    "killed|takeover": "failover",
    r"\(ms\)": "delivery to a subscriber",
    "commands/s": "commands",
    "events/s": "appends",
}


class Measure(NamedTuple):
    name: str
    ratio: float


def summary(page: str) -> str:
    peers: dict[tuple[str, str], dict[str, list[Measure]]] = {}
    for block, peer in NAMES.items():
        for against, name, _, ours, _, theirs, ratio, _ in rows(page, block)[1:]:
            if against == IDEAL:
                continue
            key = peer + " without fsync" * ("no fsync" in theirs), re.findall(r"(\d+) node", ours)[0]
            kind = next(kind for pattern, kind in KINDS.items() if re.search(pattern, name))
            measure = Measure(name.rpartition(" (")[0], float(ratio.replace(",", "")))
            peers.setdefault(key, {}).setdefault(kind, []).append(measure)
    lines = ([*key, side(kinds, lambda it: it > 1), side(kinds, lambda it: it < 1)] for key, kinds in peers.items())
    return table("Compared with | Nodes | Evener is ahead in | Evener is behind in", lines)


def side(kinds: dict[str, list[Measure]], belongs: Callable[[float], bool]) -> str:
    """Lists the ratios on one side by their kinds. If only some measures of a kind are there, it names them."""
    parts = []
    for kind, measures in kinds.items():
        if chosen := [it for it in measures if belongs(it.ratio)]:
            names = "" if chosen == measures else f" ({' / '.join(it.name for it in chosen)})"
            ends = dict.fromkeys(figure(pick(it.ratio for it in chosen)) for pick in (min, max))
            parts.append(f"{kind}{names} " + "\N{EN DASH}".join(ends) + " times as fast")
    return "; ".join(parts) or "none"
