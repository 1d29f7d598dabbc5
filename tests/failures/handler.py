"""The Python handlers of the matrix. The argument is `exec`, `worker`, or the port of a webhook's receiver."""

import json
import os
import socket
import sys
import threading
import time

FOLDER = os.environ["FAILURES_FOLDER"]
CONCURRENCY = int(os.environ.get("FAILURES_CONCURRENCY") or 0) or None
RATE_LIMIT = int(os.environ.get("FAILURES_RATE_LIMIT") or 0) or None
CAUSE = "planned failure"
#: How often a waiting handler looks for a repair, in seconds.
POLL_INTERVAL = 0.2


def journal(what, call):
    with open(f"{FOLDER}/journal.ndjson", "a") as file:
        file.write(json.dumps({"what": what, **call}) + "\n")


def read_rules():
    with open(f"{FOLDER}/control.json") as file:
        return json.load(file)


def is_above_limit():
    port = read_rules().get("limit")
    if port is None:
        return False
    with socket.create_connection(("127.0.0.1", port)) as service:
        return service.recv(1) != b"y"


def rule_for(call):
    rules = read_rules()
    return rules.get(call["key"]) or rules.get(call["place"]) or rules.get("*") or ["ok", 0]


def act(place, key, position, segment, wait_cancelled=time.sleep):
    """Follows the control file, and returns `ok`, `error` or `unavailable`."""
    call = {"place": place, "key": key, "position": position, "segment": segment}
    journal("begin", call)
    rule, began = rule_for(call), time.monotonic()
    action, ms = rule
    while time.monotonic() - began < ms / 1000 and rule_for(call) == rule:
        if action == "block":
            time.sleep(POLL_INTERVAL)
        elif wait_cancelled(POLL_INTERVAL):
            journal("cancelled", call)
            return "error"
    if action.endswith("-above-limit"):
        action = action.removesuffix("-above-limit") if is_above_limit() else "ok"
    if action == "crash":
        os.abort()
    if action == "panic":
        raise RuntimeError(CAUSE)
    if action == "ok":
        journal("end", call)
    return action if action in ("ok", "unavailable") else "error"


def run_program():
    def answer(line):
        delivery = json.loads(line)
        event = delivery["event"]
        outcome = act(os.environ["FAILURES_PLACE"], event["subject"], event["position"], delivery["segment"])
        verdict = {"ok": True} if outcome == "ok" else {"error": CAUSE}
        os.write(1, (json.dumps({"delivery": delivery["delivery"], **verdict}) + "\n").encode())

    for line in sys.stdin:
        if CONCURRENCY in (None, 1):
            answer(line)
        else:
            threading.Thread(target=answer, args=[line], daemon=True).start()


def run_worker():
    # Nodes start a handler program often, so only the mode that needs a large module imports it.
    from evener import Client, Retry, Unavailable

    def handle(delivery):
        event, place = delivery.event, os.environ["FAILURES_PLACE"]
        outcome = act(place, event.subject, event.position, delivery.segment, delivery.wait_cancelled)
        if outcome != "ok":
            raise (Unavailable if outcome == "unavailable" else Retry)(CAUSE)

    with Client() as client:
        create = json.loads(os.environ["FAILURES_CREATE"])
        client.work("steps", handle, create=create, concurrency=CONCURRENCY, rate_limit=RATE_LIMIT)


def run_receiver(port):
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    class Hook(BaseHTTPRequestHandler):
        def do_POST(self):
            event = json.loads(self.rfile.read(int(self.headers["content-length"])))
            place, segment = self.headers["place"], int(self.headers["evener-segment"])
            # After an exception, the server closes the connection without a response.
            outcome = act(place, event["subject"], event["position"], segment)
            body = b"" if outcome == "ok" else CAUSE.encode()
            self.send_response({"ok": 200, "unavailable": 429}.get(outcome, 500))
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    ThreadingHTTPServer.request_queue_size = 128
    server = ThreadingHTTPServer(("127.0.0.1", port), Hook)
    print("ready", flush=True)
    server.serve_forever()


if sys.argv[1] == "exec":
    run_program()
elif sys.argv[1] == "worker":
    run_worker()
else:
    run_receiver(int(sys.argv[1]))
