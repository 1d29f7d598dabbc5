"""One call of `Work`. One thread receives on it, and any thread may send."""

import math
import threading
import time
from typing import Any

from ..credentials import Access
from ..transport.blocking import BlockingChannel, BlockingConnection, run
from ..transport.channel import decoded
from ..transport.session import Headers, Stream, framed
from ..v1 import evener_pb2 as pb

#: How long a node may be silent, in seconds. It sends a heartbeat every five.
SILENCE_MAX = 15
#: The interval at which a worker checks its calls, in seconds.
CHECK_INTERVAL = 0.1


class Call:
    """A call with a connection of its own. Silence is counted in checks: a blocked process receives nothing."""

    _connection: BlockingConnection

    def __init__(self, channel: BlockingChannel, metadata: Headers, first: Any, access: Access):
        self._channel, self._headers, self.access = channel, channel.headers("Work", metadata), access
        self._stream: Stream | None = None
        self._lock, self._unsent = threading.Lock(), [framed(first)]
        self.is_accepted = self.is_stopping = self.is_silent = False
        self._checks = 0

    def open(self) -> None:
        """Connects, and sends the offer."""
        self._connection = run(self._channel.acquire(math.inf, may_be_stale=False))
        with self._lock:
            self._stream = self._connection.request(self._headers, b"".join(self._unsent), is_last=False)
            self._unsent.clear()

    def receive(self, seconds: float) -> list[Any] | None:
        """Waits at most so long for messages, and returns all that have arrived, or None after the last one."""
        assert self._stream is not None, "the call is open"
        if not self._connection.wait(self._stream, time.monotonic() + seconds):
            return []
        if (first := self._connection.take(self._stream)) is None:
            return None
        rest = [self._connection.take(self._stream) or b"" for _ in range(len(self._stream.messages))]
        return [decoded("Work", message) for message in (first, *rest)]

    def send(self, request: Any) -> None:
        """Sends a request without blocking."""
        with self._lock:
            self._unsent.append(framed(request))
            if self._stream is not None:
                messages, self._unsent = b"".join(self._unsent), []
                self._connection.send(self._stream, messages)

    def heard(self) -> None:
        """Notes a message of the node."""
        self._checks = 0

    def check_silence(self) -> None:
        """Breaks the call if its node has been silent for too long."""
        self._checks += 1
        if self._checks * CHECK_INTERVAL > SILENCE_MAX and self._stream is not None:
            self.is_silent = True
            self.close()

    def stop(self) -> None:
        """Asks for no more events."""
        # Even a call that is still being opened is not cancelled: the node may have sent events already.
        if not self.is_stopping:
            self.is_stopping = True
            self.send(pb.WorkRequest(stop=pb.Stop()))

    def close(self) -> None:
        """Ends the call at once."""
        if self._stream is not None:
            self._connection.close()
