#!/usr/bin/env python3
"""Measures the archive and a large erasure, with three nodes and a MinIO server on this machine.

Needs `minio` on PATH, a binary with the feature `s3`, and 45 times the budget in the temporary directory.
"""

import argparse
import http.client
import itertools
import json
import os
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from threading import Event
from typing import Any

MIB = 1 << 20
PAYLOAD_BYTES = 2_000
BATCH = 250
WRITER_PAUSE_SECONDS = 0.002
IDS = itertools.count()


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def timed(work: Callable[[], object]) -> float:
    begun = time.monotonic()
    work()
    return time.monotonic() - begun


def append(connection: http.client.HTTPConnection, streams: list[str], data: str) -> None:
    events = (f'{{"id":"{next(IDS)}","source":"/b","type":"t","subject":"{name}","data":"{data}"}}' for name in streams)
    connection.request("POST", "/events", f'{{"events":[{",".join(events)}]}}', {"content-type": "application/json"})
    answer = connection.getresponse()
    body = answer.read()
    if answer.status >= 300:
        sys.exit(f"an append failed: {body.decode()}")


class Cluster:
    """Nodes with a budget, and their bucket. Without an archive, they keep the whole log."""

    def __init__(self, stack: ExitStack, args: argparse.Namespace, deadline: float, archives: bool) -> None:
        self.stack, self.deadline = stack, deadline
        self.binary = str(args.binary.resolve())
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="evener-archive-")))
        self.servers: list[str] = []
        self.processes: list[subprocess.Popen[bytes]] = []
        self.first_peer, bucket = free_address(), free_address()
        self.flags = ["--allow-exec", "--chunk-bytes", f"{args.budget_mib * 256}KiB"]
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "AWS_ENDPOINT": f"http://{bucket}"}
        self.env |= dict.fromkeys(["AWS_ACCESS_KEY_ID", "MINIO_ROOT_USER"], "bench")
        self.env |= dict.fromkeys(["AWS_SECRET_ACCESS_KEY", "MINIO_ROOT_PASSWORD"], os.urandom(12).hex())
        self.env |= dict.fromkeys(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"], "off")
        if archives:
            (self.folder / "minio/events").mkdir(parents=True)
            self.spawn("minio", "server", "--quiet", "--address", bucket, "minio")
            self.flags += ["--archive", "s3://events", "--archive-local-bytes", f"{args.budget_mib}MiB"]

    def spawn(self, *command: str) -> None:
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=self.env, stdout=log, stderr=log)
        self.processes.append(self.stack.enter_context(process))
        self.stack.callback(process.kill)

    def run(self, *args: str, node: int = 0) -> str:
        left = max(self.deadline - time.monotonic(), 0)
        command = [self.binary, *args, "--server", f"http://{self.servers[node]}", "--timeout", f"{left + 1:.0f}s"]
        try:
            with (self.folder / "log").open("a") as log:
                return subprocess.check_output(command, env=self.env, stderr=log, text=True, timeout=left)
        except subprocess.SubprocessError as error:
            sys.exit(f"{(self.folder / 'log').read_text()[-3_000:]}\n{error}")

    def add_node(self) -> None:
        first = self.first_peer
        peers = [free_address(), "--join", first] if self.servers else [first, "--bootstrap"]
        self.servers.append(free_address())
        name = f"n{len(self.servers)}"
        own = ["--name", name, "--data", name, "--listen", self.servers[-1], "--peer-listen", *peers]
        self.spawn(self.binary, "serve", *own, *self.flags)
        self.run("wait", "ready", node=-1)

    def join(self) -> None:
        self.add_node()
        self.run("read", "--backwards", "--limit", "1", node=-1)

    def connect(self) -> closing[http.client.HTTPConnection]:
        return closing(http.client.HTTPConnection(self.servers[0], timeout=30))

    def storage(self) -> Any:
        return json.loads(self.run("storage", "-o", "json"))

    def disk_mib(self) -> str:
        used = subprocess.run(["du", "-sm", "n1"], cwd=self.folder, capture_output=True, text=True, check=False)
        return used.stdout.split()[0]

    def replay(self) -> None:
        self.run("processor", "create", "p", "--segments", "1", "--exec", f"{shlex.quote(self.binary)} bench-handler")
        self.run("wait", "caught-up", "p")

    def read_all(self) -> None:
        with self.connect() as connection:
            connection.request("GET", "/events")
            answer, end = connection.getresponse(), b""
            while part := answer.read(MIB):
                end = end[-1_000:] + part[-1_000:]
            if b'"marker"' not in end:
                sys.exit(f"the read failed: {end.decode()}")

    def p99_ms(self, during: Callable[[], object]) -> tuple[float, float]:
        """Returns the p99 of one writer's appends during some work, and the seconds of that work."""
        stop = Event()

        def write() -> list[float]:
            with self.connect() as connection:
                pauses = iter(lambda: stop.wait(WRITER_PAUSE_SECONDS), True)
                return sorted(timed(lambda: append(connection, ["live"], "x" * 200)) for _ in pauses)

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)
            try:
                seconds = timed(during)
            finally:
                stop.set()
        times = writer.result()
        return 1_000 * times[len(times) * 99 // 100], seconds


def measure(cluster: Cluster, budget: int, archives: bool) -> None:
    for _ in range(3):
        cluster.add_node()
    batches = 10 * budget // (BATCH * PAYLOAD_BYTES) + 1
    streams = ["erased" if nth % 2 else f"s-{nth}" for nth in range(BATCH)]
    with cluster.connect() as connection:
        for _ in range(batches):
            append(connection, streams, os.urandom(PAYLOAD_BYTES // 2).hex())
    # The first chunk and the open one come on top of the budget.
    while archives and any(node.get("local_bytes", 2 * budget) > 1.6 * budget for node in cluster.storage()):
        time.sleep(0.5)
    events, own = batches * BATCH, cluster.storage()[0]
    print(f"  log        {own['log_bytes'] // MIB} MiB, {events:,} events; {own['archived_bytes'] // MIB} MiB archived")
    print(f"  disk use   {cluster.disk_mib()} MiB per node")
    print(f"  replay     {events / timed(cluster.replay):,.0f} events/s, one segment with a handler program")
    cluster.run("processor", "delete", "p", "--yes")
    print(f"  read       {events / timed(cluster.read_all):,.0f} events/s, over HTTP")
    print(f"  join       {timed(cluster.join):.1f} s")
    cluster.run("cluster", "leave", "n4", "--yes")
    quiet, _ = cluster.p99_ms(lambda: time.sleep(8))
    erase = ["erase", "--stream", "erased", "--reason", "benchmark", "--yes", "--wait"]
    erasing, seconds = cluster.p99_ms(lambda: cluster.run(*erase))
    print(f"  erasure    {seconds:.1f} s for every second event; then {cluster.disk_mib()} MiB per node")
    print(f"  append p99 {erasing:.2f} ms during it, {quiet:.2f} ms before: {erasing / quiet:.1f}x", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--budget-mib", type=int, default=64, help="a tenth of the log, and four chunks (default: 64)")
    parser.add_argument("--seconds", type=int, default=235, help="give up after this time (default: 235)")
    args = parser.parse_args()
    deadline = time.monotonic() + args.seconds
    for archives in [True, False]:
        print(f"with an archive, and a budget of {args.budget_mib} MiB" if archives else "without an archive")
        with ExitStack() as stack:
            measure(Cluster(stack, args, deadline, archives), args.budget_mib * MIB, archives)


if __name__ == "__main__":
    main()
