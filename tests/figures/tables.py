"""Turns the results of each section into Markdown."""

import re
from collections.abc import Iterable, Sequence
from statistics import median
from typing import Any

import report
from report import figure
from results import Results

Cell = str | float

#: The control of each line of `evener bench shapes`, by the end of its name.
CONTROLS = {
    " contexts": "one context",
    " processors": "none",
    " tails": "none",
    " load streams": "8 clients",
    " not another": "another node scans the log",
    " scan": "no scan",
    " scans": "no scans",
    " in flight": "a tenth as many",
    " of another token": "the other token has a tenth as many",
}
#: Plainer names for some of those lines.
LOADS = {
    "a load beside a scan of its node, not another": "one client reads streams while its node scans the log",
    "a load beside a scan": "one client reads streams while its node scans the log",
    "loads beside 8 scans": "8 clients read streams while 8 others scan the log",
}
SHARED_CLUSTER = (
    r"(\d+) (\w+) beside (\d+) of another token",
    r"\1 clients send \2 while another access token has \3 in flight",
)
CONDITIONS = {
    "no-writers": "there are no such writers",
    "none": "none",
    "recent": "on the events since their last append",
    "whole-log": "one that searches the whole log",
    "worst": "the longest such condition, which is refused on a log of this size",
}
HANDLERS = {"exec": "`--exec` program", "connected": "Rust worker", "emit": "Rust, emitting one event for each"}
SITUATIONS = {
    "workers": "waits 50 ms",
    "webhook": "a webhook that takes 50 ms",
    "embedded": "embedded, waits 50 ms",
    "exec": "a program that waits 50 ms",
    "batches": "a webhook that takes 500 ms for ten events",
    "exact": "an exact projection that waits 500 ms",
    "limited": "has a limited capacity",
    "busy-keys": "the same, and 16 keys have four fifths of the events",
    "slow-worker": "the same, and one worker is 20 times slower",
    "slots": "waits 50 ms, with 1,000 slots",
    "slow-key": "one key's calls take 3 s",
    "backlog": "`concurrency` is 8, and one key has a backlog",
    "pause": "a fast worker turns slow, and is paused",
    "replace": "one of seven workers is replaced",
}
WAITED_FOR = {"empty": "does nothing", "projection": "inserts a row into PostgreSQL, exactly once"}
SCENARIOS = {"segment-moved": "segment moved: its events", "other-segments": "segment moved: other events"}
#: The figures in the output of `tests/archive/bench.py`.
ARCHIVE = {
    "disk use per node, MiB": r"disk use +(\d+) MiB",
    "time for a node to join, s": r"join +([\d.]+) s",
    "replay by one segment with a handler program, events/s": r"replay +([\d,]+) events",
    "read over HTTP, events/s": r"read +([\d,]+) events",
    "time until the erasure is complete, s": r"erasure +([\d.]+) s",
    "append p99 before the erasure, ms": r"([\d.]+) ms before",
    "append p99 during the erasure, ms": r"([\d.]+) ms during",
}


def table(heads: str, rows: Iterable[Sequence[Cell]]) -> str:
    """Lays out rows under heads that are separated by ` | `. Numbers get three significant digits."""
    listed = list(rows)
    if not listed:
        raise ValueError(f"there is no row for {heads}")
    columns = zip(heads.split(" | "), *listed, strict=True)
    rule = "".join("---|" if re.search("[a-z]", str(column[1])) else "--:|" for column in columns)
    lines = (" | ".join(cell if isinstance(cell, str) else figure(cell) for cell in row) for row in listed)
    return "\n".join([f"| {heads} |", f"|{rule}", *(f"| {line} |" for line in lines)])


def exact(number: float) -> str:
    return f"{number:,.0f}"


def spread(values: Sequence[float]) -> str:
    return f"{figure(min(values))}\N{EN DASH}{figure(max(values))}"


def appends(results: Results) -> str:
    def rates(name: str, nth: int) -> list[float]:
        return [run["rows"][nth]["events_per_s"] for run in results.each(name)]

    def line(name: str, nth: int, row: Any) -> list[Cell]:
        load = [exact(row["nodes"]) if row["nodes"] else name, exact(row["writers"]), exact(row["batch"])]
        secure = figure(median(rates("secure", nth)) / row["events_per_s"], 2) if name == "plain" else ""
        costs = [row["p50_us"] / 1000, row["cpu_s_per_million"]]
        return [*load, row["events_per_s"], spread(rates(name, nth)), *costs, secure]

    rows = (line(name, nth, row) for name in ("embedded", "plain") for nth, row in enumerate(results[name]["rows"]))
    heads = "Nodes | Writers | Events per append | Events/s | Range | p50 latency, ms | CPU µs per event"
    syncs = figure(results["embedded"]["baseline"]["fdatasync_per_s"])
    return f"{table(f'{heads} | Share when secure', rows)}\n\nThe disk alone takes {syncs} `fdatasync` calls a second."


def conditions(results: Results) -> str:
    rows = (
        [CONDITIONS[it["conditions"]], it["appends_per_s"], it["other_p50_us"] / 1000, it["other_p99_us"] / 1000]
        for it in results["condition"]["rows"]
    )
    return table("The 16 writers' conditions | Their appends/s | Other writer's p50, ms | p99, ms", rows)


def reads(results: Results) -> str:
    return table("Read | Events/s", ([it["reader"], it["events_per_s"]] for it in results["read"]))


def everyday(results: Results) -> str:
    rows = (
        [delay, it["cpu_us_per_event"] / 1000, it["entries_per_event"], it["p50_ms"], it["p99_ms"]]
        for delay, it in (("none", results["plain"]), ("3 ms", results["delayed"]))
    )
    heads = "Commit delay | CPU ms per event, all nodes | Log entries per event | To the handler, p50, ms | p99, ms"
    return table(heads, rows)


def stalls(results: Results) -> str:
    run, it = results["steady"], results["steady"]["stalls"]
    row = [run["p50_ms"], run["p99_ms"], it["slowest_event_ms"], it["seconds"], it["slowest_sync_ms"]]
    return table("p50, ms | p99, ms | Slowest event, ms | Seconds with an event over 50 ms | Slowest sync, ms", [row])


def loads(results: Results) -> str:
    def control(work: str) -> str:
        return next(name for end, name in CONTROLS.items() if work.endswith(end))

    def label(work: str) -> str:
        return LOADS.get(work) or re.sub(*SHARED_CLUSTER, work)

    shapes = results["idle"] + results["busy"]
    rows = (
        [label(it["work"]), control(it["work"]), it["unit"], it["control"], it["loaded"], it["factor"]] for it in shapes
    )
    # Elections, lost claims and memory count from the start of each cluster.
    elections, claims, memory = (
        max(it[key] or 0 for it in shapes) for key in ("elections", "claims_lost", "peak_memory_mb")
    )
    return (
        f"{table('Load | Control | Unit | Value of the control | Under the load | Times worse', rows)}\n\n"
        f"Refused requests: {exact(sum(it['refusals'] for it in shapes))}. Most elections in one cluster: {elections}. "
        f"Most lost claims: {claims}. Most memory of a node: {exact(memory)} MB."
    )


def processing(results: Results) -> str:
    all_rows = results["replay"]["rows"]
    firsts, replays = ([it for it in all_rows if it["work"] == work] for work in ("handle", "replay"))
    rows = (
        [first["nodes"], first["events_per_s"], replay["events_per_s"], 1e6 / replay["events_per_cpu_s"]]
        for first, replay in zip(firsts, replays, strict=True)
    )
    return table("Nodes | Events/s | Events/s in a replay | CPU µs per replayed event, all nodes", rows)


def handlers(results: Results) -> str:
    rates: dict[tuple[str, int], list[float]] = {}
    for it in results["process"]["rows"]:
        rates.setdefault((it["work"], it["segments"]), []).append(it["events_per_s"])
    rows: list[list[Cell]] = [
        [HANDLERS[work], count, *values] for (work, count), values in rates.items() if work in HANDLERS
    ]
    return table("Handler | Segments | Events/s, one node | Three nodes", rows)


def set_aside(results: Results) -> str:
    it = results["aside"]
    rows = [[0, it["baseline_ns"] / 1000], [exact(it["sequences"]), it["set_aside_ns"] / 1000]]
    return table("Sequences set aside | CPU µs per event", rows)


def segments(results: Results) -> str:
    run = results["segments"]
    rows = ([exact(it["segments"]), figure(it["cpu_percent"], 2)] for it in run["rows"])
    return (
        f"{table('Segments | Percent of a core, all nodes', rows)}\n\n"
        f"A segment costs a node {figure(run['bytes_per_segment'])} bytes. "
        f"A fourth node has its share {figure(run['even_s'], 2)} s after it starts."
    )


def scaling(results: Results) -> str:
    def rate(it: Any) -> list[Cell]:
        return [SITUATIONS[it["situation"]], it["on"], it["count"], it["events_per_s"], f"{it['of_linear']:.2f}"]

    rates = [rate(it) for it in results["scale"] if "of_linear" in it]
    others = [[SITUATIONS[it["situation"]], f"{it['figure']} {it['of']}"] for it in results["scale"] if "figure" in it]
    return f"{table('Handler | On | Number | Events/s | Of linear', rates)}\n\n{table('Situation | Result', others)}"


def managers(results: Results) -> str:
    def line(it: Any) -> list[Cell]:
        plain, manager = it["theirs"], it["ours"]
        return [it["name"].rpartition(" (")[0], median(plain), spread(plain), median(manager), spread(manager)]

    heads = "Language | Plain worker, events/s | Range | Process manager, events/s | Range"
    return table(heads, map(line, results["compare"]))


def workers(results: Results) -> str:
    modes = ("single", "shared", "batches")
    rows = (
        [it["worker"], *(cell for mode in modes for cell in (median(it[mode]), spread(it[mode])))]
        for it in results["rates"]
    )
    return table("Worker | Events/s by default | Range | Shared transactions | Range | Batches of 256 | Range", rows)


def decisions(results: Results) -> str:
    rows = (
        [it["clients"], it["commands_per_s"], it["pure_per_s"], it["pure_per_s"] / it["commands_per_s"]]
        for it in results["commands"]
    )
    return table("Clients | Commands/s by default | With `pure` | Ratio", rows)


def waits(results: Results) -> str:
    def line(it: Any) -> list[Cell]:
        times = [it["append_ms"], it["handler_ms"], it["wait_ms"]]
        return [WAITED_FOR[it["handler"]], *times, figure(it["wait_ms"] / it["handler_ms"], 2)]

    heads = "Handler | Append is answered, ms | Handler ends, ms | Wait ends, ms | Wait to handler"
    return table(heads, map(line, results["waits"]))


def timers(results: Results) -> str:
    def pair(it: Any, name: str) -> str:
        return ", ".join(figure(it[f"{name}_{rank}_ms"], 2) for rank in ("p50", "p99"))

    def line(it: Any) -> list[Cell]:
        latencies, rates = [pair(it, "append"), pair(it, "late")], [it["burst_per_s"], it["batched_per_s"]]
        return [exact(it["pending"]), it["memory_mb"], figure(it["restart_s"], 2), *latencies, *rates]

    heads = "Pending | Memory of a node, MB | Restart, s | Append p50, p99, ms | Lateness p50, p99, ms"
    text = table(f"{heads} | Burst, timers/s | Batched appends, events/s", map(line, results["timers"]))
    return f"{text}\n\nTimers are set at {figure(results['timers'][-1]['set_per_s'])}/s."


def failover(results: Results) -> str:
    def line(it: Any) -> list[Cell]:
        name = SCENARIOS.get(it["scenario"], it["scenario"].replace("-", " "))
        times = [it["slowest_p50_ms"], it["slowest_ms"], it["slowest_append_ms"]]
        return [name, it["rounds"], *times, figure(it["handled_again"] / max(it["rounds"], 1), 2)]

    rows = (line(it) for name in ("planned", "killed", "frozen") for it in results[name]["rows"])
    return table("Scenario | Rounds | Median, ms | Worst, ms | Slowest append, ms | Events repeated per round", rows)


def join(results: Results) -> str:
    it = results["join"]
    names = {"before": "before", "joining": "while it joins"}
    rows = ([name, it[f"{key}_p50_us"] / 1000, it[f"{key}_p99_us"] / 1000] for key, name in names.items())
    text = table("Appends | p50, ms | p99, ms", rows)
    return f"{text}\n\nThe new node copies {exact(it['log_mb'])} MB in {figure(it['caught_up_s'], 2)} s."


def growth(results: Results) -> str:
    def line(it: Any) -> list[Cell]:
        load = [it["appended_per_s"], it["cpu_s_per_million"], it["memory_mb"]]
        return [exact(it["events"]), *load, it["rare_us"] / 1000, it["absent_us"] / 1000]

    run = results["growth"]
    # The first row is that of the first hundredth of the events.
    tenths, restarted = run["rows"][1:], run["restarted"]
    heads = "Events | Events/s | CPU µs per event | Memory, MB | Ten events by a rare tag, ms | An unused type, ms"
    return (
        f"{table(heads, map(line, tenths[::3]))}\n\n"
        f"The slowest tenth is stored at {figure(min(it['appended_per_s'] for it in tenths))} events/s, "
        f"and memory peaks at {exact(run['peak_memory_mb'])} MB. "
        f"With a cold cache, the rare tag takes {figure(run['cold'][-1]['cold_rare_us'] / 1000, 2)} ms.\n"
        f"An event takes {exact(tenths[-1]['overhead_bytes'])} bytes of disk beyond its payload and attributes. "
        f"A restart takes {figure(restarted['start_ms'] / 1000, 2)} s, "
        f"after which the node uses {exact(restarted['started_memory_mb'])} MB."
    )


def comparison(results: Results) -> str:
    return report.table([report.Line(**line) for line in results["compare"]])


def archive(results: Results) -> str:
    text = results.text("archive")
    rows: list[list[Cell]] = [
        [name, *(float(number.replace(",", "")) for number in re.findall(pattern, text))]
        for name, pattern in ARCHIVE.items()
    ]
    size, events = re.findall(r"log +(\d+) MiB, ([\d,]+) events", text)[0]
    return f"{table('Measure | With an archive | Without', rows)}\n\nThe log has {size} MiB in {events} events."


def erasures(results: Results) -> str:
    lines = re.findall(r"^(\D+?) +([\d.]+) +([\d.]+) +([\d.]+)x$", results.text("erasures"), re.MULTILINE)
    rows = ([name, float(short), float(long), ratio] for name, short, long, ratio in lines)
    return table("Measure | Short log | Long log | Ratio", rows)


def databases(results: Results) -> str:
    def line(writers: str, events: str, condition: str, mongodb: str, postgres: str) -> list[Cell]:
        append = ("one event" if events == "1" else f"{events} events") + (", with a condition" * (condition == "true"))
        return [writers, append, float(postgres), float(mongodb)]

    rows = (line(*text.split()) for text in results.text("rates").splitlines()[1:])
    return table("Writers | Each append | PostgreSQL, events/s | MongoDB, events/s", rows)
