"""A throwaway node for tests. The pytest fixtures `evener_node` and `evener_client` use it."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import threading
from importlib import metadata
from pathlib import Path

from typing_extensions import Self

#: How long a node may take to start, in seconds.
START_TIMEOUT = 60.0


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
        # Settings for a real cluster, such as its archive, must not reach this node.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("EVENER_")}
        with self.log.open("wb") as log:
            self._process = subprocess.Popen(
                [*command, "--bootstrap", *options],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env=environment,
            )
        try:
            #: The address for a client.
            self.url = self._wait_until_ready(program)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Kills the node, and deletes its data."""
        with self._process:
            self._process.kill()
        self._folder.cleanup()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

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
