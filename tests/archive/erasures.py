#!/usr/bin/env python3
"""Measures single-stream erasures on an archived log, and on one ten times as long, with one node and MinIO.

Both logs have the same erased streams, in the same number of chunks. Needs `minio` on PATH, Linux, and a binary with
the feature `s3`.
"""

import argparse
import json
import socket
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Thread

from bench import MIB, Cluster, append, timed

PAYLOAD = "x" * 1_000
STREAM_EVENTS = 10
BATCH_STREAMS = 50
CHUNK_MIB = 4
CLIENTS = 16


class Meter:
    """A proxy in front of the bucket that counts the bytes in each direction."""

    def __init__(self, stack: ExitStack, endpoint: str) -> None:
        self.port = int(endpoint.rpartition(":")[2])
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.uploads: list[int] = []
        self.downloads: list[int] = []
        Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while self.listener.fileno() >= 0:
            with suppress(OSError):
                client, server = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.port))
                for ends in [(client, server, self.uploads), (server, client, self.downloads)]:
                    Thread(target=relay, args=ends, daemon=True).start()


def relay(source: socket.socket, target: socket.socket, counts: list[int]) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while part := source.recv(MIB):
            counts.append(len(part))
            target.sendall(part)
        target.shutdown(socket.SHUT_WR)


def erase(cluster: Cluster, stream: str) -> None:
    body = json.dumps({"stream": stream, "reason": "benchmark", "operation": str(uuid.uuid4())})
    with cluster.connect() as connection:
        connection.request("POST", "/erasures", body, {"content-type": "application/json"})
        answer = json.load(connection.getresponse())
    if answer.get("events") != STREAM_EVENTS:
        sys.exit(f"an erasure failed: {answer}")


def erase_all(cluster: Cluster, streams: list[str]) -> None:
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda stream: erase(cluster, stream), streams))
    while any(it["stage"] != "complete" for it in json.loads(cluster.run("erasures", "-o", "json"))["erasures"]):
        time.sleep(0.5)


def written_bytes(cluster: Cluster) -> int:
    lines = Path(f"/proc/{cluster.processes[-1].pid}/io").read_text().splitlines()
    return int(dict(line.split(": ") for line in lines)["write_bytes"])


def measure(stack: ExitStack, args: argparse.Namespace, length: int) -> list[float]:
    cluster = Cluster(stack, args, time.monotonic() + args.seconds, archives=True)
    meter = Meter(stack, cluster.env["AWS_ENDPOINT"])
    cluster.env["AWS_ENDPOINT"], cluster.flags[-1] = meter.url, "0"
    cluster.add_node()
    # The erased streams are every second one in the middle of the short log.
    erased = [f"s-{args.erasures + 2 * nth}" for nth in range(args.erasures)]
    with cluster.connect() as connection:
        for first in range(0, 4 * args.erasures * length, BATCH_STREAMS):
            append(connection, [f"s-{first + nth}" for nth in range(BATCH_STREAMS)] * STREAM_EVENTS, PAYLOAD)
    while cluster.storage()[0]["local_bytes"] > 2.5 * CHUNK_MIB * MIB:
        time.sleep(0.5)
    log, written = cluster.storage()[0]["log_bytes"], written_bytes(cluster)
    meter.uploads.clear()
    meter.downloads.clear()
    seconds = timed(lambda: erase_all(cluster, erased))
    sizes = [log, sum(meter.downloads), sum(meter.uploads), written_bytes(cluster) - written]
    return [*(size / MIB for size in sizes), seconds]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--erasures", type=int, default=1_000, help="streams to erase (default: 1000)")
    parser.add_argument("--seconds", type=int, default=600, help="give up on a log after this time (default: 600)")
    parser.set_defaults(budget_mib=4 * CHUNK_MIB)
    args, results = parser.parse_args(), []
    for length in [1, 10]:
        with ExitStack() as stack:
            results.append(measure(stack, args, length))
    names = ["log, MiB", "downloaded, MiB", "uploaded, MiB", "written to disk, MiB", "seconds"]
    for name, short, long in zip(names, *results, strict=True):
        print(f"{name:22}{short:8.1f}{long:8.1f}{long / max(short, 0.001):7.2f}x")


if __name__ == "__main__":
    main()
