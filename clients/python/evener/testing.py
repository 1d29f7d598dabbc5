"""A throwaway node for tests. The pytest fixtures `evener_node` and `evener_client` use it."""

import json
import math
import os
import shutil
import subprocess
import tempfile
import threading
import time
from datetime import UTC, datetime, timedelta
from importlib import metadata
from pathlib import Path
from typing import Any, Self
from uuid import uuid4

from . import http
from .aio import AsyncClient
from .background import Background
from .background import BackgroundWorker as BackgroundWorker
from .calls import MILLISECOND
from .client import Client
from .error import failure
from .work import Handler
from .worker.handling import POLL_INTERVAL

#: How long a node or a worker may take to start, in seconds.
START_TIMEOUT = 60.0
#: How long `settle` and `advance` wait by default, in seconds.
SETTLE_TIMEOUT = 60.0


class Node:
    """A cluster of one node on a free port, with its data in a temporary folder. It runs until it is closed.

    `binary` is the program `evener`: by default EVENER_BINARY, else that of the wheel `evener-cli`, else the one in
    PATH. `options` are added to `evener serve`.
    """

    def __init__(self, *options: str, binary: str | os.PathLike[str] | None = None):
        program = _find(binary)
        self._folder = tempfile.TemporaryDirectory(prefix="evener-node-")
        #: The file with the node's log.
        self.log = Path(self._folder.name, "log")
        data, free = str(Path(self._folder.name, "data")), "127.0.0.1:0"
        command = [program, "serve", "--data", data, "--name", "n1", "--listen", free, "--peer-listen", free]
        try:
            #: The address for a client.
            self.url = self._serve([*command, "--bootstrap", *options, "--test-node"])
        except BaseException:
            self._folder.cleanup()
            raise
        self._background = Background(self.url)

    def run(
        self, processor: str, handler: Handler, *, client: type[Client | AsyncClient] = Client, **options: Any
    ) -> BackgroundWorker:
        """Runs `work` with these arguments in the background, until it is stopped or the node is closed.

        It returns once the processor exists and the worker is connected. If the worker crashes, the next `settle` or
        `advance` raises its error. With `client=AsyncClient`, handlers run on an event loop in another thread.
        """
        name, limit = options.get("worker") or f"test-{uuid4().hex[:8]}", time.monotonic() + START_TIMEOUT
        worker = self._background.start(client, processor, handler, {**options, "worker": name})
        while not self._is_connected(name, processor):
            worker._check()
            if time.monotonic() > limit:
                raise TimeoutError(f"the worker of {processor} has not connected within {START_TIMEOUT} s; see its log")
            time.sleep(POLL_INTERVAL)
        return worker

    def settle(self, *, timeout: float = SETTLE_TIMEOUT, allow_failures: bool = False) -> None:
        """Waits until no timer is due, and all processors that are not paused are idle.

        It fails with EV0312 and the cause if a sequence is set aside, unless `allow_failures`.
        """
        self._settle(0, timeout, allow_failures)

    def advance(
        self, duration: float | timedelta, *, timeout: float = SETTLE_TIMEOUT, allow_failures: bool = False
    ) -> None:
        """Skips so many seconds of the node's time. It settles first, after each timer on the way, and at the end."""
        skipped = duration if isinstance(duration, timedelta) else timedelta(seconds=duration)
        if skipped < timedelta(0):
            raise ValueError(f"`duration` is {duration}: time cannot go back")
        # An earlier call may have failed on its way.
        total_ms = self._step(0, allow_failures=True)["skipped_ms"] + math.ceil(skipped / MILLISECOND)
        self._settle(total_ms, timeout, allow_failures)

    @property
    def now(self) -> datetime:
        """The node's time, in UTC."""
        return datetime.now(UTC) + int(self._step(0, allow_failures=True)["skipped_ms"]) * MILLISECOND

    def close(self) -> None:
        """Stops the workers of `run`, kills the node, and deletes its data."""
        try:
            self._background.close()
        finally:
            self._kill()
            self._folder.cleanup()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _settle(self, skipped_ms: int, timeout: float, allow_failures: bool) -> None:
        limit = time.monotonic() + timeout
        while True:
            try:
                reply = self._step(skipped_ms, allow_failures=allow_failures)
            finally:
                # A crash also fails the worker's events, and explains that better.
                self._background.check()
            if reply["settled"]:
                return
            if time.monotonic() >= limit:
                message = f"the node has not settled within {timeout} s: {reply['waits_for']}"
                raise failure("EV0606", "refused", message, "run a worker for each processor, or raise `timeout`")

    def _step(self, skipped_ms: int, *, allow_failures: bool) -> Any:
        fields = {"skipped_ms": skipped_ms, "allow_failures": allow_failures}
        with Client(self.url) as client:
            return http.send(client._servers, "POST", "/test/advance", fields, None)

    def _is_connected(self, worker: str, processor: str) -> bool:
        with Client(self.url) as client:
            listed = client.admin.cluster_status().get("workers", [])
        return (worker, processor.split("@")[0]) in [(it["name"], it["processor"].split("@")[0]) for it in listed]

    def _serve(self, command: list[str]) -> str:
        # Settings for a real cluster, such as its archive, must not reach this node.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("EVENER_")}
        with self.log.open("wb") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, env=environment
            )
        try:
            return self._wait_until_ready(command[0])
        except BaseException:
            self._kill()
            raise

    def _kill(self) -> None:
        with self._process:
            self._process.kill()

    def _wait_until_ready(self, program: str) -> str:
        assert self._process.stdout is not None
        timer = threading.Timer(START_TIMEOUT, self._process.kill)
        timer.start()
        try:
            return str(json.loads(self._process.stdout.readline())["http"])
        except (ValueError, KeyError, TypeError):
            log = self.log.read_text(errors="replace")[-2000:]
            raise RuntimeError(f"`{program} serve` did not become ready; its log ends with:\n{log}") from None
        finally:
            timer.cancel()


def _find(binary: str | os.PathLike[str] | None) -> str:
    wanted = os.fspath(binary or os.environ.get("EVENER_BINARY") or _from_wheel() or "evener")
    if (found := shutil.which(wanted)) is None:
        hint = (
            "set EVENER_BINARY to the path of the program `evener`, add its folder to PATH, "
            "or install the wheel `evener-cli` of a release"
        )
        raise FileNotFoundError(f"cannot start a node: `{wanted}` is not found, or not executable; {hint}")
    return found


def _from_wheel() -> str | None:
    """Returns the program of the wheel `evener-cli`, which is in PATH only if its environment is activated."""
    try:
        files = metadata.files("evener-cli") or []
    except metadata.PackageNotFoundError:
        return None
    paths = (os.path.realpath(str(file.locate())) for file in files if file.name == "evener")
    return next(filter(shutil.which, paths), None)
