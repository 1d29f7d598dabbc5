"""A TCP proxy that delays the bytes on their way to its target."""

import queue
import socket
import threading
import time
from contextlib import suppress


class Proxy:
    def __init__(self):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        #: In seconds. A change applies to open connections too.
        self.delay = 0

    def forward_to(self, address):
        host, port = address.split(":")
        in_background(self._accept, (host, int(port)))

    def close(self):
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self, target):
        while True:
            in_background(self._serve, self._listener.accept()[0], target)

    def _serve(self, client, target):
        with client, socket.create_connection(target) as server:
            requests = in_background(relay, client, server, lambda: self.delay)
            relay(server, client, lambda: 0)
            requests.join()


def relay(source, sink, delay):
    """Copies bytes until the source ends. Reading continues during a delay, so delays do not add up."""
    chunks = queue.SimpleQueue()

    def write():
        for due, chunk in iter(chunks.get, None):
            time.sleep(max(0, due - time.monotonic()))
            sink.sendall(chunk)

    writer = in_background(write)
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(1 << 16):
            chunks.put((time.monotonic() + delay(), chunk))
    chunks.put(None)
    writer.join()
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def in_background(function, *arguments):
    """Runs a function in a thread, which ends quietly when its socket fails."""

    def run():
        with suppress(OSError):
            function(*arguments)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread
