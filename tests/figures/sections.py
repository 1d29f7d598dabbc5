"""The sections: the commands of each, and the function that turns their output into its block of the page."""

import re
from collections.abc import Callable
from dataclasses import dataclass

import tables
from page import CHARTED
from programs import Setup, minio, mongodb, postgres, typescript
from results import Results


@dataclass
class Section:
    render: Callable[[Results], str]
    #: Shell commands, by the names of their outputs. `{A|B}` stands for A, and for B in a quick run.
    commands: dict[str, str]
    runs: int = 1
    #: The programs of `BUILDS` that the commands need beside `evener`.
    programs: tuple[str, ...] = ()
    needs: tuple[Callable[[Setup], None], ...] = ()

    def lines(self, is_quick: bool) -> dict[str, str]:
        sized = (re.sub(r"\{(.*?)\|(.*?)\}", r"\2" if is_quick else r"\1", line) for line in self.commands.values())
        return {name: " ".join(line.split()) for name, line in zip(self.commands, sized, strict=True)}


def benches(**arguments: str) -> dict[str, str]:
    return {name: f"evener bench {line} -o json" for name, line in arguments.items()}


STEADY = "evener bench steady --for {2s|300ms} -o json"
APPEND = "append --for {1s|100ms}"
GROWTH = "growth --streams 1000000 --batch 1000 --for {1s|100ms}"
RATES = (
    'python tests/workers/rates.py --evener evener --postgres "$POSTGRES" --json '
    "--seconds {3|0.3} {|--runs 1 --events 60000}"
)
CLIENTS = (
    '--worker "Python=python tests/workers/worker.py sync" '
    '--worker "Python with asyncio=python tests/workers/worker.py asyncio" '
    '''--worker "TypeScript=node '$TYPESCRIPT'"'''
)

#: The sections that need nothing but the binary.
BENCH = {
    "appends": Section(
        tables.appends,
        benches(
            embedded=f"{APPEND} --embedded --writers 1,256 --batch 1000",
            plain=f"{APPEND} --nodes 3",
            secure=f"{APPEND} --nodes 3 --secure",
        ),
        runs=3,
    ),
    "conditions": Section(tables.conditions, benches(condition="condition --events {1000000|5000} --for {2s|100ms}")),
    "reads": Section(tables.reads, benches(read="read --events {1000000|5000}")),
    "decisions": Section(
        tables.decisions, benches(commands="commands --nodes 3 --for {2s|100ms --streams 100}"), runs=3
    ),
    "everyday": Section(
        tables.everyday, {"plain": STEADY, "delayed": f"EVENER_CLUSTER__COMMIT_DELAY=3ms {STEADY}"}, runs=3
    ),
    "stalls": Section(tables.stalls, benches(steady="steady --probe --for {30s|300ms}")),
    "loads": Section(
        tables.loads,
        benches(
            idle="shapes --shape processors,tails --for {5s|100ms --shrink 200}",
            busy="shapes --shape contexts,loads,overload,tokens --for {2s|100ms --shrink 200}",
        ),
    ),
    "processing": Section(tables.processing, benches(replay="replay --nodes {1,3,9|1,3} --events {1000000|2000}")),
    "handlers": Section(tables.handlers, benches(process="process --events {200000|500}")),
    "set-aside": Section(tables.set_aside, benches(aside="set-aside --sequences {100000|10} --events {300000|5000}")),
    "segments": Section(tables.segments, benches(segments="segments --segments {10000|100} --for {5s|100ms}")),
    "timers": Section(tables.timers, benches(timers="timers --for {2s|200ms --pending 1000 --burst 1000}")),
    "failover": Section(
        tables.failover,
        benches(
            planned="handover --rounds {3|1}",
            killed="takeover --scenario owner-killed,leader-killed --rounds {11|1}",
            frozen="takeover --scenario owner-frozen,leader-frozen --rounds {3|1}",
        ),
    ),
    "join": Section(tables.join, benches(join="join --events {1000000|5000} --for {3s|100ms}")),
    "growth": Section(tables.growth, benches(growth=f"{GROWTH} --events {{20000000|5000}}")),
    "memory": Section(
        tables.growth, benches(growth=f"{GROWTH} --events {{12000000|5000}} --bytes 1 --filter-bytes 8MiB")
    ),
}

#: The JVMs of Kafka warm up so slowly that a shorter pass would hide the rise.
SECONDS = {"kafka": 4}
#: Handlers that wait hardly depend on the machine's speed, and a round of them takes 12 minutes.
ROUNDS = {"parallel-consumer": 1}
UNCHARTED = (
    "postgres-uncached",
    "postgres-standby",
    "psycopg",
    "pg",
    "kafka-consumer",
    "parallel-consumer",
    "inserts",
    "axon",
    "axon-processors",
)


def compare(peer: str) -> dict[str, str]:
    rounds, seconds = ROUNDS.get(peer, 3), SECONDS.get(peer, 2)
    return {"compare": f"tests/compare/run {peer} --rounds {{{rounds}|1}} --seconds {{{seconds}|0.5}} --json"}


PEERS = {peer: Section(tables.comparison, compare(peer)) for peer in (*CHARTED, *UNCHARTED)}

OTHERS = {
    "archive": Section(
        tables.archive,
        {"archive": 'tests/archive/bench.py "$BINARY" --budget-mib {64|16} --seconds 600'},
        needs=(minio,),
    ),
    "erasures": Section(
        tables.erasures, {"erasures": 'tests/archive/erasures.py "$BINARY" --erasures {1000|200}'}, needs=(minio,)
    ),
    "scaling": Section(
        tables.scaling,
        benches(scale='scale --postgres "$POSTGRES" {|--situation exact,pause --for 100ms}'),
        needs=(postgres,),
    ),
    "managers": Section(tables.managers, compare("managers")),
    "workers": Section(tables.workers, {"rates": f"{RATES} {CLIENTS}"}, needs=(typescript, postgres)),
    "waits": Section(
        tables.waits,
        {"waits": 'python tests/workers/waits.py --evener evener --postgres "$POSTGRES" --appends {1000|20}'},
        needs=(postgres,),
    ),
    # These two come last, because the build of their programs takes as long as that of the binary.
    "databases": Section(
        tables.databases,
        {"rates": 'mongodb_append_rate "$MONGODB" "$POSTGRES"'},
        programs=("examples/mongodb_append_rate",),
        needs=(postgres, mongodb),
    ),
    "rust-worker": Section(
        tables.workers, {"rates": f"{RATES} --worker Rust=programs"}, programs=("programs",), needs=(postgres,)
    ),
}

SECTIONS = BENCH | PEERS | OTHERS
GROUPS = {"bench": BENCH, "peers": PEERS}
