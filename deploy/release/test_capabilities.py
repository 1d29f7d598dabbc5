"""Uses each optional part of the binary $BINARY, against stand-ins on loopback. It needs pytest and openssl.

A stand-in speaks TLS, and enough of its protocol to show that the binary has the client and the libraries for it. The
long suites test the same code against real servers.
"""

import base64
import json
import os
import queue
import re
import socket
import ssl
import struct
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

import pytest

BINARY = os.path.abspath(os.environ["BINARY"])
TOP = Path(__file__).parents[2]
TIMEOUT = 60
# An unsigned token of `user`, which expires in 2100.
TOKEN = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJ1c2VyIiwiZXhwIjo0MTAyNDQ0ODAwfQ."


class Rig:
    """The processes and stand-ins of a test, in the current folder. The processes trust its CA as the machine's."""

    def __init__(self, stack: ExitStack) -> None:
        issue = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={0} -out {0}.pem"
        leaf = "-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        for name, options in [("ca", ""), ("leaf", leaf)]:
            subprocess.run(f"{issue.format(name)} -keyout {name}.key {options}".split(), check=True)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain("leaf.pem", "leaf.key")
        self.stack, self.env = stack, {"SSL_CERT_FILE": os.path.abspath("ca.pem"), "HOME": os.getcwd()}
        self.received: queue.Queue[bytes] = queue.Queue()

    def start(self, arguments: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen([BINARY, *arguments.split()], env=self.env, stdout=subprocess.PIPE)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def run(self, arguments: str) -> bytes:
        return subprocess.check_output([BINARY, *arguments.split()], env=self.env, timeout=TIMEOUT)

    def node(self, flags: str = "") -> subprocess.Popen[bytes]:
        """Starts a node with one event."""
        node = self.start(f"serve --bootstrap --data data --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 {flags}")
        self.url = self.env["EVENER_SERVER"] = json.loads(node.stdout.readline())["http"]
        self.run(f'append order-1 --type placed --data "{"x" * 500}"')
        return node

    def listen(self, serve: Callable[[socket.socket], object]) -> str:
        def handle(client: socket.socket, *_: object) -> None:
            with suppress(OSError):
                serve(client)

        server = self.stack.enter_context(ThreadingTCPServer(("127.0.0.1", 0), handle))
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        self.stack.callback(server.shutdown)
        return f"127.0.0.1:{server.server_address[1]}"

    def tls(self, client: socket.socket) -> ssl.SSLSocket:
        return self.context.wrap_socket(client, server_side=True)

    def greeting(self, client: socket.socket) -> None:
        self.received.put(self.tls(client).recv(4096))

    def https(self, answer: Callable[[BaseHTTPRequestHandler, bytes], tuple[int, bytes]]) -> str:
        """Starts a server, and returns its URL. It receives the body of each request."""
        received = self.received

        class Handler(BaseHTTPRequestHandler):
            def respond(self) -> None:
                sent = self.rfile.read(int(self.headers.get("content-length", 0)))
                received.put(sent)
                status, body = answer(self, sent)
                headers = {"etag": '"1"', "last-modified": self.date_time_string(), "connection": "close"}
                if body.startswith(b"{"):
                    headers["content-type"] = "application/json"
                if status == 200 and "range" in self.headers:
                    first, last = (min(int(it), len(body) - 1) for it in re.findall(r"\d+", self.headers["range"]))
                    headers["content-range"] = f"bytes {first}-{last}/{len(body)}"
                    status, body = 206, body[first : last + 1]
                self.send_response(status)
                for header in {**headers, "content-length": str(len(body))}.items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(b"" if self.command == "HEAD" else body)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

        return "https://" + self.listen(lambda client: Handler(self.tls(client), ("", 0), None))

    def kafka_login(self, client: socket.socket) -> None:
        """Answers ApiVersions 3 and SaslHandshake 1, and receives SaslAuthenticate."""
        keys = b"".join(struct.pack(">hhhx", key, 0, last) for key, last in [(17, 1), (18, 3), (36, 1)])
        answers = {18: b"\0\0\4" + keys + bytes(5), 17: bytes(6)}
        with self.tls(client) as secure, secure.makefile("rb") as frames:
            while request := frames.read(int.from_bytes(frames.read(4), "big")):
                self.received.put(request)
                if answer := answers.get(request[1]):
                    secure.sendall(struct.pack(">i", 4 + len(answer)) + request[4:8] + answer)

    def expect(self, part: bytes, sender: subprocess.Popen[bytes]) -> None:
        """Waits until a stand-in has received these bytes."""

        def has_arrived() -> bool:
            return any(part in self.received.get() for _ in range(self.received.qsize()))

        wait(has_arrived, sender)


def wait(holds: Callable[[], bool], process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while process.poll() is None and time.monotonic() < deadline:
        if holds():
            return
        time.sleep(0.1)
    assert holds(), process


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("no_proxy", "*")
    with ExitStack() as stack:
        yield Rig(stack)


def test_each_feature_has_a_test() -> None:
    # `build` checks that the image has all features.
    for feature in re.findall(r"--features (\S+)", (TOP / "deploy/Dockerfile").read_text())[0].split(","):
        assert any(name.startswith(f"test_{feature}_") for name in globals()), feature


def test_a_secure_node_serves_the_console(rig: Rig) -> None:
    rig.env |= {"EVENER_CA": "data/tls/ca.pem", "EVENER_TOKEN_FILE": "data/admin.token"}
    rig.node("--secure")
    context = ssl.create_default_context(cafile="data/tls/ca.pem")
    assert b"<script" in urllib.request.urlopen(rig.url, context=context, timeout=TIMEOUT).read()


def test_a_webhook_gets_an_event(rig: Rig) -> None:
    url = rig.https(lambda *_: (200, b""))
    node = rig.node("--webhook-hosts " + url.removeprefix("https://"))
    rig.run(f"processor create hook --webhook {url}")
    rig.expect(b"xxxx", node)


def test_axon_is_served_and_copied_from(rig: Rig) -> None:
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        rig.node(f"--axon-listen {address}")
    rig.run("context create copy")
    rig.run(f"copy axon://{address}/default {rig.url} --into copy")
    assert b"placed" in rig.run("read --context copy")


def test_brokers_log_in_with_the_oauth_example_of_the_manual(rig: Rig) -> None:
    def issue(request: BaseHTTPRequestHandler, _: bytes) -> tuple[int, bytes]:
        assert base64.b64decode(request.headers["authorization"].split()[1]).startswith(b"shop:")
        return 200, json.dumps({"access_token": TOKEN}).encode()

    [example] = re.findall(r"```text\n(sasl[^`]*)", (TOP / "docs/reference/bridges.md").read_text())
    Path("oauth").write_text(re.sub(r"https?://\S+", rig.https(issue), example))
    rig.node()
    bridge = rig.start(f"bridge out b kafkas://{rig.listen(rig.kafka_login)} --topic t --kafka-properties oauth")
    rig.expect(f"auth=Bearer {TOKEN}".encode(), bridge)


@pytest.mark.parametrize("sasl", ["plain", "scram-sha-256", "scram-sha-512"])
def test_brokers_log_in_with_a_password(rig: Rig, sasl: str) -> None:
    rig.node()
    bridge = rig.start(f"bridge in b kafkas://user:word@{rig.listen(rig.kafka_login)} --topic t --sasl {sasl}")
    rig.expect(b"\0user\0word" if sasl == "plain" else b"n=user,r=", bridge)


@pytest.mark.parametrize("codec", ["gzip", "lz4", "snappy", "zstd"])
def test_brokers_publish_compressed_batches(rig: Rig, codec: str) -> None:
    # librdkafka starts a broker of its own, in place of the one in the URL.
    Path("mock").write_text(f"test.mock.num.brokers=1\nallow.auto.create.topics=true\ncompression.type={codec}")
    rig.node()
    bridge = rig.start(f"bridge out packed kafka://{rig.listen(print)} --topic t --kafka-properties mock")
    wait(lambda: b"packed" in rig.run("processor list"), bridge)
    rig.run("wait caught-up packed")
    assert b"order-1" not in rig.run("dead-letter list packed")


def test_brokers_speak_amqp(rig: Rig) -> None:
    rig.node()
    rig.expect(b"AMQP\0\0\x09\x01", rig.start(f"bridge in b amqps://user:word@{rig.listen(rig.greeting)} --queue q"))


def test_mongodb_is_greeted(rig: Rig) -> None:
    rig.node()
    url = f"mongodb://{rig.listen(rig.greeting)}/shop?tls=true&tlsCAFile=ca.pem"
    rig.expect(b"driver", rig.start(f"copy {rig.url} {url}"))


def test_otlp_gets_spans(rig: Rig) -> None:
    rig.env["OTEL_EXPORTER_OTLP_ENDPOINT"] = rig.https(lambda *_: (200, b""))
    node, trace = rig.node(), "5f" * 16
    events = json.dumps({"events": [{"id": "1", "source": "/shop", "type": "paid"}]}).encode()
    headers = {"content-type": "application/json", "traceparent": f"00-{trace}-{trace[:16]}-01"}
    urllib.request.urlopen(urllib.request.Request(f"{rig.url}/events", events, headers), timeout=TIMEOUT)
    rig.expect(bytes.fromhex(trace), node)


@pytest.mark.parametrize("mode", ["require", "verify-ca", "verify-full"])
def test_postgres_is_greeted(rig: Rig, mode: str) -> None:
    def accept_tls(client: socket.socket) -> None:
        client.recv(8, socket.MSG_WAITALL)
        client.sendall(b"S")
        rig.greeting(client)

    rig.node()
    url = f"postgres://user:word@{rig.listen(accept_tls)}/shop?sslmode={mode}&sslrootcert=ca.pem"
    rig.expect(b"database\0shop", rig.start(f"copy {rig.url} {url}"))


@pytest.mark.parametrize("takes_checksums", [True, False])
def test_s3_keeps_a_backup(rig: Rig, takes_checksums: bool) -> None:
    objects: dict[str, bytes] = {}

    def answer(request: BaseHTTPRequestHandler, body: bytes) -> tuple[int, bytes]:
        url = urllib.parse.urlsplit(request.path)
        key, query = url.path.removeprefix("/bucket/"), dict(urllib.parse.parse_qsl(url.query))
        if "list-type" in query:
            row = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            rows = (row.format(it, len(data)) for it, data in sorted(objects.items()) if it.startswith(query["prefix"]))
            return 200, f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()
        if request.command == "PUT":
            if ("x-amz-checksum-sha256" in request.headers) != takes_checksums:
                return 400, b"<Error><Code>InvalidArgument</Code></Error>"
            objects[key] = body
            return 200, b""
        found = objects.pop(key, None) if request.command == "DELETE" else objects.get(key)
        return (404, b"") if found is None else (200, found)

    rig.env |= dict.fromkeys(["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"], rig.https(answer))
    rig.env |= {"AWS_ACCESS_KEY_ID": "user", "AWS_SECRET_ACCESS_KEY": "word"}
    rig.node()
    rig.run("backup s3://bucket/backup")
    assert json.loads(rig.run("verify s3://bucket/backup -o json"))["events"] == 1
