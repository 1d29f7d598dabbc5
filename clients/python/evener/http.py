"""Sending the operator verbs, which use HTTP."""

import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import quote, urlencode
from uuid import uuid4

from .error import EvenerError, failure
from .servers import ANSWER_TIMEOUT, PORT_HINT, Attempts, Server, Servers
from .values import from_json, text, to_json

#: How long a server may take to show that it runs, in seconds.
PROBE_TIMEOUT = 2.0
#: How long a server may take to answer a long poll after its `wait_ms`, in seconds. Then the next one is asked.
POLL_MARGIN = 4.0


def send(servers: Servers, method: str, route: str, fields: dict[str, Any], timeout: float | None) -> Any:
    """Sends a verb to the first server that answers, and returns its reply."""
    # A change that is repeated with the same id is made once.
    ids = {name: fields[name] or uuid4() for name in ("operation", "request_id") if name in fields}
    is_idempotent = method == "GET" or bool(ids)
    target, body = _encode(method, route, fields | ids)
    attempts, wait_ms = Attempts(servers, timeout), fields.get("wait_ms")
    limit = ANSWER_TIMEOUT if wait_ms is None else wait_ms / 1000 + POLL_MARGIN
    while True:
        server = attempts.server()
        try:
            return _attempt(server, attempts, method, target, body, limit)
        except EvenerError as error:
            if error.code == "EV0401" and not is_idempotent:
                raise
            time.sleep(attempts.failed(server, error))


def _encode(method: str, route: str, fields: dict[str, Any]) -> tuple[str, bytes | None]:
    given = {name: text(value) for name, value in fields.items() if value is not None}
    path = route.format(**{name: quote(str(given.pop(name)), safe="") for name in fields if f"{{{name}}}" in route})
    if method == "POST":
        return path, to_json(given).encode()
    query = {name: value if isinstance(value, str) else to_json(value) for name, value in given.items()}
    return f"{path}?{urlencode(query, quote_via=quote)}", None


def _attempt(server: Server, attempts: Attempts, method: str, target: str, body: bytes | None, limit: float) -> Any:
    headers, was_sent = {"content-type": "application/json", **server.headers(attempts.access)}, False
    connection: HTTPConnection
    if server.is_tls:
        connection = HTTPSConnection(server.address, timeout=attempts.left(PROBE_TIMEOUT), context=attempts.access.tls)
    else:
        connection = HTTPConnection(server.address, timeout=attempts.left(PROBE_TIMEOUT))
    try:
        with closing(connection):
            # A frozen node still accepts connections, and a change that it has received would have an unknown outcome.
            connection.request("GET", f"{server.path}/livez")
            connection.getresponse().read()
            server.was_reached = was_sent = True
            connection.timeout = attempts.left(limit)
            if connection.sock is not None:
                connection.sock.settimeout(connection.timeout)
            connection.request(method, server.path + target, body, headers)
            response = connection.getresponse()
            return _decode(server, response.status, response.read())
    except (OSError, HTTPException) as error:
        raise server.unanswered(str(error), was_sent=was_sent) from error


def _decode(server: Server, status: int, body: bytes) -> Any:
    try:
        reply = from_json(body)
        if status < 300:
            return reply
        error = failure(reply["code"], reply["class"], reply["message"], reply["hint"], reply.get("retry_after_ms"))
    except (ValueError, KeyError, TypeError):
        if status in (502, 503, 504):
            error = server.unanswered(f"a proxy answers with status {status}", was_sent=True)
        else:
            error = failure("EV0602", "invalid", f"{server.address} is not Evener (status {status})", PORT_HINT)
    raise error
