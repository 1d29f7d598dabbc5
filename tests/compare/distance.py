"""Runs a server behind a relay that adds a round trip time: `distance.py MILLISECONDS COMMAND…`.

The relay leads to the command's `--peer-listen`, and becomes its `--peer-advertise`. With `PORT TARGET_PORT` in place
of a command, only the relay runs.
"""

import os
import select
import socket
import sys
import time
from collections import deque
from contextlib import suppress
from threading import Thread

HOST = "127.0.0.1"


def forward(source: socket.socket, target: socket.socket, delay: float) -> None:
    pieces: deque[tuple[float, bytes]] = deque()
    is_open = True
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while is_open or pieces:
            # The timeouts of epoll, and so of asyncio, are rounded up to milliseconds.
            wait = max(pieces[0][0] - time.monotonic(), 0) if pieces else None
            if select.select([source] if is_open else [], [], [], wait)[0]:
                piece = source.recv(1 << 16)
                pieces.append((time.monotonic() + delay, piece))
                is_open = bool(piece)
            while pieces and pieces[0][0] <= time.monotonic():
                target.sendall(pieces.popleft()[1])
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def relay(listener: socket.socket, port: int, delay: float, parent: int) -> None:
    listener.settimeout(0.2)
    while os.getppid() == parent:
        with suppress(OSError):
            ends = listener.accept()[0], socket.create_connection((HOST, port))
            for source, target in (ends, ends[::-1]):
                Thread(target=forward, args=(source, target, delay), daemon=True).start()


def main() -> None:
    delay, command = float(sys.argv[1]) / 2000, sys.argv[2:]
    if command[0].isdigit():
        return relay(socket.create_server((HOST, int(command[0]))), int(command[1]), delay, os.getppid())
    listener, server = socket.create_server((HOST, 0)), os.getpid()
    if os.fork():
        os.execv(command[0], [*command, "--peer-advertise", f"{HOST}:{listener.getsockname()[1]}"])
    relay(listener, int(command[command.index("--peer-listen") + 1].rpartition(":")[2]), delay, server)


if __name__ == "__main__":
    main()
