"""The network between the nodes: a proxy before each peer port, which can hold back the bytes of a link."""

import socket
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from processes import HOST, open_files, reserve_port

#: The sender and the receiver of bytes.
Link = tuple[str, str]


class Network:
    """A cut link is silent and keeps its connections, as if a switch dropped its packets."""

    def __init__(self, pids: Callable[[], dict[str, int]]) -> None:
        self._pids = pids
        self._changed = threading.Condition()
        self._cut: set[Link] = set()
        self._held: set[Link] = set()

    def cut(self, links: Iterable[Link]) -> None:
        with self._changed:
            self._cut, self._held = set(links), set()

    def heal(self) -> set[Link]:
        """Delivers the bytes that were held back, and returns their links."""
        with self._changed:
            self._cut = set()
            self._changed.notify_all()
            return set(self._held)

    def cross(self, link: Link) -> None:
        """Waits while the link is cut."""
        with self._changed:
            while link in self._cut:
                self._held.add(link)
                self._changed.wait()

    def node_at(self, port: int, proxy_port: int) -> str | None:
        """Returns the node that has connected from a port. Its bytes do not tell, because they are encrypted."""
        ends = (f":{port:04X}", f":{proxy_port:04X}")
        # The table can miss a row while other sockets come and go. The node then connects again.
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines() if ends[0] in line)
        sockets = {f"socket:[{row[9]}]" for row in rows if (row[1][-5:], row[2][-5:]) == ends}
        return next((name for name, pid in self._pids().items() if sockets.intersection(open_files(pid))), None)


class Proxy:
    """The address at which the other nodes reach one node."""

    def __init__(self, network: Network, node: str, peer_port: int) -> None:
        self._network, self._node, self._peer_port = network, node, peer_port
        self.port = reserve_port()
        self._listener: socket.socket | None = None

    def open(self) -> None:
        self._listener = socket.create_server((HOST, self.port))
        threading.Thread(target=self._accept, args=(self._listener,), daemon=True).start()

    def close(self) -> None:
        """Refuses connections, by which nodes recognize that a process has exited."""
        if self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)
            self._listener.close()
            self._listener = None

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                client, (_, port) = listener.accept()
                threading.Thread(target=self._serve, args=(client, port), daemon=True).start()

    def _serve(self, client: socket.socket, port: int) -> None:
        with client, suppress(OSError):
            if (sender := self._network.node_at(port, self.port)) is None:
                return
            self._network.cross((sender, self._node))
            with socket.create_connection((HOST, self._peer_port)) as server:
                back = threading.Thread(target=self._relay, args=(server, client, (self._node, sender)), daemon=True)
                back.start()
                self._relay(client, server, (sender, self._node))
                back.join()

    def _relay(self, source: socket.socket, target: socket.socket, link: Link) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while part := source.recv(1 << 16):
                self._network.cross(link)
                target.sendall(part)
        # The end of a connection does not cross a cut link either.
        self._network.cross(link)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
