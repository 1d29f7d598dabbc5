"""Three nodes as real processes, used only through the command line and HTTP."""

import http.client
import json
import socket
import subprocess
import sys
import uuid

from .processes import ENVIRONMENT, TIMEOUT, spawn, wait

# A node that a busy machine delays must keep its session, or it would repeat events without any fault. Long timeouts
# do not delay a takeover, because the exit of a process is detected immediately.
TIMEOUTS = ["--lease", "60s", "--heartbeat", "750ms", "--election", "3s"]
# The other settings save disk space and CPU time.
SETTINGS = [*TIMEOUTS, "--chunk-bytes", "4MiB", "--poll-time", "0s", "--scrub-rate", "0"]


class Refused(Exception):
    """An error that a repetition of the request would not change."""

    def __init__(self, status, error):
        super().__init__(f"{status}: {error}")
        self.status = status


class Node:
    def __init__(self, evener, folder, name, first, settings):
        self.name = name
        self._sockets = []
        self.address, self.peer = self._reserve_port(), self._reserve_port()
        self.url = f"http://{self.address}"
        self._output, self._log = folder / f"{name}.out", folder / f"{name}.log"
        self._command = [
            *(evener, "serve", "--data", folder / name, "--name", name),
            *("--listen", self.address, "--peer-listen", self.peer, *settings),
            *(("--join", first.peer) if first else ("--bootstrap",)),
        ]
        self._process = None

    def _reserve_port(self):
        reserved = socket.socket()
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        self._sockets.append(reserved)
        # Only Linux lets a listener share the port of a bound socket.
        if sys.platform != "linux":
            reserved.close()
        return address

    def start(self):
        with self._output.open("w") as output, self._log.open("a") as log:
            self._process = spawn(self._command, stdout=output, stderr=log)
        wait(f"{self.name} is ready", lambda: self.check() or self._output.read_text().endswith("\n"))

    def kill(self):
        process, self._process = self._process, None
        if process:
            process.kill()
            process.wait()

    def check(self):
        """Fails if the node has exited by itself."""
        process = self._process
        if process and process.poll() is not None and self._process is process:
            raise AssertionError(f"{self.name} exited with {process.returncode}:\n{self._log.read_text()[-2000:]}")

    def close(self):
        self.kill()
        for reserved in self._sockets:
            reserved.close()


class Cluster:
    def __init__(self, evener, folder, settings=SETTINGS):
        self.nodes, self._evener = [], evener
        for name in ("n1", "n2", "n3"):
            self.nodes.append(Node(evener, folder, name, self.nodes[0] if self.nodes else None, settings))
        self.urls = ",".join(node.url for node in self.nodes)

    def start(self):
        for node in self.nodes:
            node.start()
        self.wait_whole()

    def wait_whole(self):
        wait("the cluster may lose a node", lambda: self.get("/status/cluster")["may_lose"] == 1)

    def close(self):
        for node in self.nodes:
            node.close()

    def restart(self, node):
        node.kill()
        node.start()
        self.wait_whole()

    def run(self, *arguments, check=True):
        """Runs a command, and returns the completed process. Its `stdout` includes stderr."""
        command = [self._evener, *map(str, arguments), "--server", self.urls]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(command, text=True, timeout=TIMEOUT, env=ENVIRONMENT, **streams)
        if check and done.returncode != 0:
            raise AssertionError(f"{arguments} exited with {done.returncode}:\n{done.stdout}")
        return done

    def get(self, path):
        return json.loads(self._request("GET", path))

    def read(self, query):
        """Returns the events that match a query."""
        lines = self._request("GET", f"/events?{query}").splitlines()
        return [json.loads(line) for line in lines[:-1]]

    def append(self, events):
        """Appends events, and returns the position of the first."""
        return json.loads(self._request("POST", "/events", {"events": events}))["first"]

    def change(self, path, **fields):
        """Makes a change once, and waits until it is done."""
        operation = str(uuid.uuid4())
        outcome = json.loads(self._request("POST", path, {**fields, "operation": operation}))

        def ended():
            current = self.get(f"/operations/{operation}") if outcome["state"] == "waiting" else outcome
            return current["state"] != "waiting" and current

        outcome = wait(f"{path} is done", ended)
        assert outcome["state"] == "done", outcome

    def _request(self, method, path, body=None):
        """Asks the nodes in turn until one has the answer. All requests of the suite are safe to repeat."""
        failures = {}

        def attempt():
            for node in self.nodes:
                connection = http.client.HTTPConnection(node.address, timeout=TIMEOUT)
                try:
                    connection.request(method, path, body and json.dumps(body), {"content-type": "application/json"})
                    response = connection.getresponse()
                    text = response.read().decode()
                except (OSError, http.client.HTTPException) as error:
                    failures[node.name] = error
                    continue
                finally:
                    connection.close()
                if response.status < 300:
                    return text
                if response.status < 500 and response.status != 429:
                    raise Refused(response.status, f"{method} {path}: {text}")
                failures[node.name] = text
            return None

        try:
            return wait(f"a node answers {method} {path}", attempt)
        except AssertionError as error:
            error.add_note(str(failures))
            raise
