"""The servers of a client, and the rules for repeating a call on the next one."""

import os
import re
import time
from collections.abc import Callable
from typing import Any

from grpc.aio import AioRpcError

from .credentials import Access, Credentials, File, are_given, handshake_failure
from .error import EvenerError, error_of, failure
from .transport.blocking import BlockingChannel
from .transport.channel import Channel
from .transport.dial import Target
from .transport.session import Headers
from .transport.status import BROKEN, Unsent, encoded_error
from .v1 import evener_pb2 as pb

#: How often a call is repeated if a server cannot answer for now, unless it has a timeout.
ATTEMPTS = 20
#: If no server was ever reached, a call fails after this time, in seconds: usually the address is wrong.
FIRST_ANSWER_TIMEOUT = 3.0
#: How long a server may take to answer an append, in seconds: it gives up after 10.
ANSWER_TIMEOUT = 15.0
#: The slowest upload that an append waits for, in bytes per second: half of what the server accepts.
BYTES_PER_SECOND_MIN = 32 << 10
#: The codes of a failed TLS handshake, which may concern only one of the servers.
HANDSHAKE_CODES = ("EV0740", "EV0741")
#: The code of a token that is unknown, expired or revoked.
UNAUTHORIZED = "EV0700"
_URL = re.compile(r"(https?://)?(?!.*://)[^/?#@]+(/[^?#]*)?", re.IGNORECASE)
PORT_HINT = "check that a node runs there, and that it is the port for clients: by default 4750, not 4751"
UNANSWERED_HINT = "the node may be down or busy, or its cluster may have no majority; run `evener doctor`"


class Channels[C: Channel]:
    """The channels of one kind: one for each server and CA, since calls may outlast a CA."""

    def __init__(self, kind: Callable[[Target], C]):
        self._kind = kind
        self._all: dict[tuple[Server, bytes | None], C] = {}

    def to(self, server: Server, access: Access) -> tuple[C, Headers]:
        """Returns the channel to a server, and the metadata of its calls."""
        if (channel := self._all.get((server, access.ca))) is None:
            target = Target(server.address, server.path, server.is_tls, access.ca)
            channel = self._all.setdefault((server, access.ca), self._kind(target))
        return channel, tuple(server.headers(access).items())

    def close(self) -> None:
        """Ends all calls, and closes the connections."""
        for channel in self._all.copy().values():
            channel.close()


class Server:
    """A server at `host:port`, or under a path of a proxy there."""

    def __init__(self, url: str):
        # The URL is left out of the message: it may have a password.
        if not _URL.fullmatch(url):
            raise ValueError("a server must be HOST:PORT, or an http:// or https:// URL without a user or parameters")
        self.address, slash, path = url.rpartition("://")[2].rstrip("/").partition("/")
        self.path = slash + path
        self.is_tls = url.lower().startswith("https://")
        #: Whether a TLS handshake ever failed.
        self.handshake_failed = False
        #: Whether there ever was a connection.
        self.was_reached = False

    def headers(self, access: Access) -> dict[str, str]:
        """Returns the header with the token, unless it would be sent in plaintext."""
        return {"authorization": f"Bearer {access.token}"} if self.is_tls and access.token is not None else {}

    def error(self, failed: AioRpcError) -> Exception:
        """Returns the error of a failed call: the server's own one, if it has answered."""
        if (encoded := encoded_error(failed)) is not None:
            self.was_reached = True
            return error_of(pb.Error.FromString(encoded))
        if failed.code().name not in BROKEN:
            return failed
        return self.unanswered(failed.details() or "", was_sent=not isinstance(failed, Unsent))

    def unanswered(self, details: str, *, was_sent: bool) -> EvenerError:
        """Returns the error of a call that got no answer. If it was sent, it may have taken effect."""
        message = f"no answer from {self.address}: {details}"
        if was_sent:
            self.was_reached = True
            return failure("EV0401", "unknown", message, UNANSWERED_HINT)
        if handshake := handshake_failure(details):
            self.handshake_failed = True
            return failure(handshake[0], "unauthorized", message, handshake[1])
        return failure("EV0601", "overloaded", message, PORT_HINT)


class Servers:
    """All servers of a client, with their credentials."""

    def __init__(
        self,
        given: tuple[str, ...],
        ca: File | bytes | None,
        token: str | None,
        token_file: File | None,
        timeout: float | None,
    ):
        joined = ",".join(given) if given else os.environ.get("EVENER_SERVER") or "127.0.0.1:4750"
        addresses = joined.replace(",", " ").split()
        if not addresses:
            raise ValueError("the list of servers is empty: name one, such as 127.0.0.1:4750")
        if are_given(ca, token, token_file):
            addresses = [address if "://" in address else f"https://{address}" for address in addresses]
        self.all = [Server(address) for address in addresses]
        self.credentials = Credentials(ca, token, token_file) if any(server.is_tls for server in self.all) else None
        self.channels = Channels(BlockingChannel)
        self.current = self.all[0]
        self.timeout = timeout
        self.is_closed = False

    def access(self) -> Access:
        """Returns the CAs and the token for the next attempt."""
        if self.is_closed:
            raise ValueError("the client is closed")
        return Access() if self.credentials is None else self.credentials.current()

    def has_replaced(self, access: Access, error: Exception) -> bool:
        """Returns whether an attempt has failed because of a CA or a token that the files no longer have."""
        is_refused = isinstance(error, EvenerError) and error.code in (UNAUTHORIZED, "EV0740")
        return is_refused and self.credentials is not None and self.credentials.current(0) != access

    def close(self) -> None:
        """Closes the connections."""
        self.is_closed = True
        self.channels.close()


class Attempts:
    """The attempts at one call."""

    def __init__(self, servers: Servers, timeout: float | None):
        self._servers, self._timeout = servers, servers.timeout if timeout is None else timeout
        if self._timeout is not None and not self._timeout > 0:
            raise ValueError(f"`timeout` is {self._timeout}: it must be a positive number of seconds")
        self._begun, self._failures = time.monotonic(), 0
        self._unknown: EvenerError | None = None
        #: The CAs and the token of the latest attempt.
        self.access = Access()

    def server(self) -> Server:
        """Returns the server for the next attempt."""
        self.access = self._servers.access()
        return self._servers.current

    def left(self, limit: float | None = None) -> float | None:
        """Returns how long the next attempt may take, in seconds."""
        if self._timeout is None:
            return limit
        left = max(self._begun + self._timeout - time.monotonic(), 0.001)
        return left if limit is None else min(left, limit)

    def failed(self, server: Server, failed: Exception) -> float:
        """Returns the pause before the next attempt, or raises the error of the call."""
        error = server.error(failed) if isinstance(failed, AioRpcError) else failed
        if self._servers.has_replaced(self.access, error):
            return 0
        if isinstance(error, EvenerError):
            error._follows_unknown = self._unknown is not None
        if not isinstance(error, EvenerError) or not (error.is_temporary or error.code in HANDSHAKE_CODES):
            raise error from None
        # After an attempt that may have taken effect, no later one proves that the call had none.
        if error.code == "EV0401":
            self._unknown = error
        servers = self._servers.all
        # Another call may have moved on already.
        if self._servers.current is server:
            self._servers.current = servers[(servers.index(server) + 1) % len(servers)]
        self._failures += 1
        pause, elapsed = min(0.025 * (1 << min(self._failures, 6)), 1.0), time.monotonic() - self._begun
        if self._timeout is None:
            is_absent = self._failures >= len(servers) and not any(server.was_reached for server in servers)
            is_late = self._failures >= ATTEMPTS or (is_absent and elapsed > FIRST_ANSWER_TIMEOUT)
        else:
            is_late = elapsed + pause >= self._timeout
        if is_late or is_misconfigured(servers):
            raise self._unknown or error from None
        return pause


def answer_timeout(request: Any) -> float:
    """Returns how long one attempt at a request may take, in seconds."""
    return ANSWER_TIMEOUT + int(request.ByteSize()) / BYTES_PER_SECOND_MIN


def is_misconfigured(servers: list[Server]) -> bool:
    """Returns whether TLS has failed with every server from the start, so that retries will not help."""
    return all(server.handshake_failed and not server.was_reached for server in servers)
