"""A temporary cluster on loopback."""

import os
import socket
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

#: The caller's own settings must not reach these nodes.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("EVENER_")}


@dataclass(frozen=True)
class Cluster:
    """Running nodes, with their working directory and the URL of the first one."""

    binary: Path
    folder: Path
    url: str

    def run(self, *arguments: str) -> None:
        """Runs a command of `evener`, and exits with its message and the nodes' log if it fails."""
        environment = ENVIRONMENT | {"EVENER_SERVER": self.url}
        done = subprocess.run([self.binary, *arguments], cwd=self.folder, env=environment, capture_output=True)
        if done.returncode != 0:
            log = (self.folder / "nodes.log").read_text("utf-8")
            sys.exit(f"{log}`evener {' '.join(arguments)}` failed: {done.stderr.decode()}")

    def request(self, path: str, body: bytes | None = None) -> bytes:
        """Sends a GET, or a POST if there is a JSON body, and returns the response."""
        request = urllib.request.Request(self.url + path, body, {"content-type": "application/json"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return bytes(response.read())


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{it.getsockname()[1]}" for it in sockets]


@contextmanager
def start(binary: Path, size: int, *flags: str) -> Iterator[Cluster]:
    """Starts a cluster, and kills its nodes and removes their files afterwards."""
    addresses = free_addresses(2 * size)
    clients, peers = addresses[:size], addresses[size:]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        log = stack.enter_context((folder / "nodes.log").open("a"))
        cluster = Cluster(binary.resolve(), folder, f"http://{clients[0]}")
        for number, (client, peer) in enumerate(zip(clients, peers, strict=True), 1):
            command = [str(cluster.binary), "serve", "--name", f"n{number}", "--data", f"n{number}", *flags]
            command += ["--listen", client, "--peer-listen", peer]
            command += ["--bootstrap"] if number == 1 else ["--join", peers[0]]
            node = stack.enter_context(subprocess.Popen(command, cwd=folder, env=ENVIRONMENT, stdout=log, stderr=log))
            stack.callback(node.kill)
        cluster.run("wait", "voters", str(size))
        cluster.run("wait", "ready")
        yield cluster
