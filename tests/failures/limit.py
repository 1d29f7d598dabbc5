"""A service with a rate limit, which all handlers of a cell share."""

import socketserver
import threading
import time
from contextlib import contextmanager


@contextmanager
def limited_service(rate):
    """Yields a port that answers `y` to so many connections a second, with a burst of as many, and `n` to the rest."""
    full = time.monotonic()

    class Call(socketserver.BaseRequestHandler):
        def handle(self):
            nonlocal full
            now = time.monotonic()
            is_taken = max(full, now) + 1 / rate <= now + 1
            if is_taken:
                full = max(full, now) + 1 / rate
            self.request.sendall(b"y" if is_taken else b"n")

    class Server(socketserver.TCPServer):
        request_queue_size = 256

    with Server(("127.0.0.1", 0), Call) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
