"""The secure nodes, and the steps of the runbook that start, stop, add and remove them."""

import shutil
import signal
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from api import Api, Credentials, Refused
from control import wait
from network import Network, Proxy
from processes import HOST, Process, Processes, reserve_port
from services import ARCHIVE

NODES = 5
# Small chunks reach the archive within seconds. The findings that are ignored concern only the machine.
SETTINGS = ["--secure", "--chunk-bytes", "256KiB", "--poll-time", "0s", "--health-ignore", "slow-fsync,disk-low"]
# This is the smallest cache of the archive, which the load fills in the first quarter of an hour.
ARCHIVE_SETTINGS = ["--archive", f"s3://{ARCHIVE}", "--archive-local-bytes", "512KiB", "--archive-cache-bytes", "16MiB"]


@dataclass
class Node:
    name: str
    port: int
    peer_port: int
    proxy: Proxy
    data: Path
    process: Process


class Cluster:
    def __init__(self, processes: Processes, binary: Path) -> None:
        self._processes = processes
        #: The binary with which the next node starts.
        self.binary = binary
        self.nodes: list[Node] = []
        self.network = Network(lambda: {node.name: node.process.pid for node in list(self.nodes)})
        self.credentials = Credentials(processes.folder / "ca.pem", processes.folder / "admin.token")
        #: One more than there are members, so that clients know a new member's address in advance.
        self._ports = [reserve_port() for _ in range(NODES + 1)]
        self._added = 0
        self._apis: dict[tuple[int, ...], Api] = {}

    def found(self) -> None:
        """Starts all nodes, and points all later processes at them."""
        founder = self.add()
        wait("the first node has a token", (founder.data / "admin.token").exists)
        shutil.copy(founder.data / "admin.token", self.credentials.token)
        shutil.copy(founder.data / "tls/ca.pem", self.credentials.ca)
        self._processes.variables |= {"EVENER_CA": str(self.credentials.ca)}
        self.wait_whole()
        while len(self.nodes) < NODES:
            self.add()
            self.wait_whole()

    def urls(self) -> str:
        return ",".join(f"https://{HOST}:{port}" for port in self._ports)

    def connect(self) -> Api:
        """Returns connections to whichever nodes are members, for a new thread."""
        return Api(self.credentials, lambda: [node.port for node in list(self.nodes)])

    def ask(self, nodes: Iterable[Node] = ()) -> Api:
        """Returns the main thread's connections to these nodes, or to all."""
        ports = tuple(node.port for node in nodes or self.nodes)
        if ports not in self._apis:
            # Keeping one for each set of nodes would look like a leak in the nodes.
            self._apis = {ports: Api(self.credentials, lambda: list(ports))}
        return self._apis[ports]

    def status(self, nodes: Iterable[Node] = ()) -> Any:
        return self.ask(nodes).get("/status/cluster")

    def others(self, *nodes: Node) -> list[Node]:
        return [node for node in self.nodes if node not in nodes]

    def add(self) -> Node:
        self._added += 1
        name, peer_port = f"n{self._added}", reserve_port()
        port = next(port for port in self._ports if all(node.port != port for node in self.nodes))
        proxy, data = Proxy(self.network, name, peer_port), self._processes.folder / name
        process = self._serve(name, port, peer_port, proxy, data, self._invite() if self.nodes else ["--bootstrap"])
        self.nodes.append(Node(name, port, peer_port, proxy, data, process))
        return self.nodes[-1]

    def start(self, node: Node, *flags: object) -> None:
        node.process = self._serve(node.name, node.port, node.peer_port, node.proxy, node.data, flags)

    def start_empty(self, node: Node) -> None:
        """Starts a node whose disk is lost."""
        node.data.rename(f"{node.data}-lost-{node.process.pid}")
        self.start(node, *self._invite())

    def kill(self, node: Node) -> None:
        node.proxy.close()
        node.process.end(signal.SIGKILL, -signal.SIGKILL)

    def stop(self, node: Node) -> None:
        node.process.end(signal.SIGTERM, 0)
        node.proxy.close()

    def remove(self, node: Node) -> bool:
        """Removes a member, and returns whether it has left by itself."""
        node.process.may_exit = True
        self.ask(self.others(node)).change("/cluster/leave", node=node.name)
        has_left = wait_removed(node.process)
        node.proxy.close()
        self.nodes.remove(node)
        return has_left

    def make_leader(self, node: Node) -> None:
        refusals: list[Refused] = []

        def leads() -> bool:
            if self.status([node]).get("leader") == node.name:
                return True
            try:
                self.ask([node]).change("/cluster/transfer", node=node.name)
            except Refused as refusal:
                # A transfer fails if an election comes between.
                refusals.append(refusal)
            return False

        wait(f"{node.name} leads", leads, lambda: refusals[-1:])

    def wait_whole(self) -> None:
        """Waits until each node has a leader and sees exactly these members alive, with as many voters as possible."""
        names = sorted(node.name for node in self.nodes)
        voters = min(len(names) - 1 + len(names) % 2, NODES)
        for node in self.nodes:

            def is_whole(node: Node = node) -> bool:
                status = self.status([node])
                alive = sorted(member["name"] for member in status["members"] if member["alive"])
                has_all = alive == names and len(status["members"]) == len(names)
                return has_all and not status.get("trouble") and status["voters"] == voters

            wait(f"{node.name} sees a whole cluster", is_whole, lambda: self.ask().get("/health"))

    def _invite(self) -> list[object]:
        invitation = self._processes.folder / "invitation"
        invitation.touch(0o600)
        invitation.write_text(self.ask().post("/cluster/invitations", {})["secret"])
        return ["--invite-file", invitation]

    def _serve(
        self, name: str, port: int, peer_port: int, proxy: Proxy, data: Path, flags: Iterable[object]
    ) -> Process:
        peers = ",".join(f"{HOST}:{node.proxy.port}" for node in self.nodes if node.name != name)
        addresses = ["--listen", f"{HOST}:{port}", "--peer-listen", f"{HOST}:{peer_port}"]
        addresses += ["--peer-advertise", f"{HOST}:{proxy.port}", *(["--join", peers] if peers else [])]
        proxy.open()
        command = [self.binary, "serve", "--name", name, "--data", data, *addresses, *SETTINGS, *ARCHIVE_SETTINGS]
        return self._processes.start(name, *command, *flags)


def wait_removed(process: Process) -> bool:
    """Checks the exit of a node that was told to leave, and returns whether it has left by itself.

    If its session lapses first, as on a busy machine, the cluster removes it, and it reports that as an error.
    """

    def is_right(status: int) -> bool:
        return status == 0 or (status == 4 and "error[EV0514]" in process.output())

    return process.wait_exit("its removal", is_right) == 0
