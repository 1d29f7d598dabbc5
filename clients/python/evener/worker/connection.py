"""A worker's connection to one server, which is opened again until the worker stops."""

import logging
import threading
from typing import Any

from ..credentials import Access
from ..error import EvenerError
from ..servers import HANDSHAKE_CODES, UNAUTHORIZED, Server, Servers, is_misconfigured
from ..transport.status import Failure
from ..v1 import evener_pb2 as pb
from .call import SILENCE_MAX, Call
from .declaration import Declaration
from .handling import Handling, Stream
from .runs import Runs

log = logging.getLogger("evener")

#: The wait before a broken connection is opened again, in seconds.
RECONNECT_WAIT = 1.0


class Connection:
    """The calls of `Work` on one server, one after the other."""

    def __init__(self, server: Server, servers: Servers, offer: Any, declaration: Declaration, handling: Handling):
        self._server, self._servers, self._offer = server, servers, offer
        self._declaration, self._handling = declaration, handling
        self._current: tuple[Call, Runs] | None = None
        # Each loss of the connection is logged once, and so are a server that never answers and a refused token.
        self._logged: set[str] = set()

    def run(self, stop: threading.Event) -> None:
        """Serves until `stop` is set and the node has ended the call. Raises a permanent refusal."""
        while not stop.is_set():
            access = self._servers.access()
            try:
                self._serve(access)
            except (Failure, EvenerError) as failed:
                error = self._server.error(failed) if isinstance(failed, Failure) else failed
                remaining = self._declaration.resolve(self._server, error)
                if remaining is not None and not self._servers.has_replaced(access, remaining):
                    self._report(remaining)
                    stop.wait(RECONNECT_WAIT)

    def check(self, *, is_stopping: bool) -> None:
        """Ends the call: in order if it should stop, and at once if its node is silent."""
        if (current := self._current) is None:
            return
        call, runs = current
        # A call with replaced credentials ends in order, so that their revocation fails no event.
        credentials = self._servers.credentials
        if is_stopping or (credentials is not None and credentials.current() != call.access):
            call.stop()
        call.check_silence()
        runs.check()

    def takes_events(self) -> bool:
        """Returns whether a node has accepted the current call, and the worker has not asked to end it."""
        current = self._current
        return current is not None and current[0].is_accepted and not current[0].is_stopping

    def _report(self, error: Exception) -> None:
        """Logs why the connection has failed, or raises the error if another attempt cannot succeed."""
        state, credentials = "is not connected to %s, and tries again", self._servers.credentials
        if isinstance(error, EvenerError) and not error.is_temporary:
            has_token_file = self._server.is_tls and credentials is not None and credentials.has_token_file
            if error.code == UNAUTHORIZED and has_token_file and self._declaration.has_existed:
                state = "is refused by %s, and waits for a new token in its token file"
            elif error.code not in HANDSHAKE_CODES or is_misconfigured(self._servers.all):
                raise error from None
        if state not in self._logged:
            log.warning(f"%s {state}: %s", self._offer.processor, self._server.address, error)
        self._logged.add(state)

    def _serve(self, access: Access) -> None:
        first = pb.WorkRequest(offer=self._offer)
        first.offer.declaration = self._declaration.encoded()
        call = Call(*self._servers.channels.to(self._server, access), first, access)
        stream = Stream(call.send, self._offer.processor, self._server.address)
        runs = Runs(stream, self._handling)
        self._current = call, runs
        try:
            call.open()
            while (responses := call.receive(runs.end_due())) is not None:
                for response in responses:
                    self._server.was_reached = self._declaration.has_existed = True
                    self._logged.clear()
                    call.heard()
                    self._dispatch(call, stream, runs, response)
        except Failure as failed:
            if call.is_silent:
                raise self._server.unanswered(f"it was silent for {SILENCE_MAX} s", was_sent=True) from failed
            raise
        finally:
            # The connection is opened again at once, however long a handler takes.
            self._current = None
            runs.close()
            self._handling.cancel(stream, None, f"the connection to {self._server.address} is lost")
            call.close()

    def _dispatch(self, call: Call, stream: Stream, runs: Runs, response: Any) -> None:
        match response.WhichOneof("response"):
            case "accepted":
                stream.processor = response.accepted.processor
                self._declaration.accepted(response.accepted)
                call.is_accepted = True
            case "drop_states":
                stream.last_erased = stream.last_delivery
            case "delivery":
                stream.last_delivery = max(stream.last_delivery, response.delivery.delivery)
                self._handling.deliver(stream, response.delivery)
            case "run" if response.run.deliveries:
                stream.last_delivery = max(stream.last_delivery, response.run.deliveries[-1].delivery)
                runs.start(response.run)
            case "hook":
                self._handling.run_hook(stream, response.hook)
            case "claim":
                self._handling.claim(stream, response.claim)
            case "name":
                self._handling.name_sequences(stream, response.name)
            case "cancel":
                runs.cancel(response.cancel.delivery)
                self._handling.cancel(stream, response.cancel.delivery, response.cancel.reason)
            case None:
                stream.send(pb.WorkRequest())
