"""UmaDB. Evener speaks its protocol, so the same clients drive both."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib.metadata import version
from itertools import islice
from random import randrange

from bench import (
    FSYNC,
    HOST,
    P50,
    P99,
    PAYLOAD,
    STREAM_EVENTS,
    STREAMS,
    TOOLS,
    Bench,
    Failed,
    Figures,
    Side,
    appends_of,
    commands_of,
    found,
    listens,
    run,
)
from node import Node
from umadb import AppendCondition, Client, Event, Query, QueryItem

TAGS = ["stream=1", "account=1", "tenant=1"]
WARM_UP_EVENTS = 500


def compare(bench: Bench) -> None:
    port, name = bench.port(), f"UmaDB {version('umadb')}"
    server = bench.start(TOOLS / "python/bin/umadb", "--listen", f"{HOST}:{port}", "--page-cache-max-mb", 1000)
    bench.until(lambda: listens(port), server)
    url = f"http://{HOST}:{port}"
    bench.interleave(side(bench, "Evener", Node(bench).url), side(bench, name, url))


def side(bench: Bench, name: str, url: str) -> Side:
    tools = {appends_of(writers): bench.sized(partial(rate, bench, url, writers), 300) for writers in (1, 64)}

    fill(url)

    def measure() -> Figures:
        return latency(bench, url) | {line: tool() for line, tool in tools.items()} | commands(bench, url)

    return Side(name, FSYNC[1], measure)


def field(number: int, value: bytes) -> bytes:
    """Encodes a protobuf field of less than 16 KiB."""
    return bytes([number << 3 | 2, len(value) & 127 | 128, len(value) >> 7]) + value


def rate(bench: Bench, url: str, writers: int, count: int) -> float:
    fields = [(1, "bench.v1"), *((2, tag) for tag in TAGS), (3, PAYLOAD)]
    request = field(1, b"".join(field(number, text.encode()) for number, text in fields))
    (bench.folder / "request").write_bytes(len(request).to_bytes(5, "big") + request)
    before = Client(url).head() or 0
    flags = f"-n {count} -c {writers} -d request -H content-type:application/grpc -H te:trailers"
    output = run("h2load", *flags.split(), f"{url}/umadb.v1.DCB/Append", cwd=bench.folder)
    # h2load does not look at gRPC's status.
    if Client(url).head() != before + count:
        raise Failed(f"not all appends were stored:\n{output}")
    return float(found(r"([\d.]+) req/s", output))


def latency(bench: Bench, url: str) -> Figures:
    """Appends an event each millisecond, and measures from the time at which it was due."""
    client, count = Client(url), WARM_UP_EVENTS + int(bench.seconds * 1000)
    subscription = client.subscribe(after=client.head())
    with ThreadPoolExecutor(32) as pool:
        times = pool.submit(lambda: [time.monotonic() - float(got.event.data) for got in islice(subscription, count)])
        begun = time.monotonic()
        try:
            for due in (begun + number / 1000 for number in range(count)):
                event = Event(event_type="timed.v1", tags=TAGS[:1], data=str(due).encode())
                time.sleep(max(0, due - time.monotonic()))
                pool.submit(client.append, [event])
            ordered = sorted(times.result(timeout=60)[WARM_UP_EVENTS:])
        except TimeoutError:
            raise bench.failed("the subscriber did not get all events") from None
        finally:
            subscription.cancel()
    return {P50: ordered[len(ordered) // 2] * 1000, P99: ordered[len(ordered) * 99 // 100] * 1000}


def event(stream: int) -> Event:
    return Event(event_type="bench.v1", tags=[f"course={stream}"], data=PAYLOAD.encode())


def fill(url: str) -> None:
    client, batches = Client(url), [[event(first + nth) for nth in range(500)] for first in range(0, STREAMS, 500)]
    for batch in batches * STREAM_EVENTS:
        client.append(batch)


def commands(bench: Bench, url: str) -> Figures:
    """Each client reads one stream at a time, and appends to it unless it has changed."""

    def decide(clients: int, first: int) -> int:
        client, end, count = Client(url), time.monotonic() + bench.seconds, 0
        while time.monotonic() < end:
            # Each client has its own streams, so a conflict is an error.
            new = event(first + randrange(STREAMS // clients) * clients)
            query = Query([QueryItem(tags=new.tags)])
            events, head = client.read(query).collect_with_head()
            if len(events) < STREAM_EVENTS:
                raise Failed(f"a stream has only {len(events)} events")
            client.append([new], AppendCondition(query, head))
            count += 1
        return count

    def rate_of(clients: int) -> float:
        with ThreadPoolExecutor(clients) as pool:
            return sum(pool.map(partial(decide, clients), range(clients))) / bench.seconds

    return {commands_of(clients): rate_of(clients) for clients in (1, 16)}
