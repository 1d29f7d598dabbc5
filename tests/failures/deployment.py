"""The columns of the matrix: three nodes, and one processor with a handler of each kind."""

import json
import shlex
import sys
from pathlib import Path

from suite.cluster import SETTINGS, Cluster
from suite.processes import ENVIRONMENT, wait
from supervisor import Service, reserve_address

WORKERS = ["rust", "python", "typescript"]
KINDS = ["embedded", "exec", *WORKERS, "webhook"]
HANDLER = str(Path(__file__).with_name("handler.py"))


def program(variable):
    assert variable in ENVIRONMENT, f"set {variable}; see tests/failures/README.md"
    return str(Path(ENVIRONMENT[variable]).absolute())


class Deployment(Cluster):
    """Has the requests of `Cluster`, with supervised processes. They are killed when `cleanup` is closed."""

    def __init__(self, kind, folder, cleanup):
        self.kind, self._folder, self._cleanup = kind, folder, cleanup
        self.nodes, self.workers, self.receiver = [], [], None
        self.variables = {"FAILURES_FOLDER": str(folder)}

    def deploy(self, declaration, concurrency, workers, settings):
        self.variables["FAILURES_CREATE"] = json.dumps(declaration)
        create = {"name": "steps", **declaration}
        if concurrency is not None:
            self.variables["FAILURES_CONCURRENCY"], create["concurrency"] = str(concurrency), concurrency
        hook = reserve_address(self._cleanup)
        self._start_nodes([*SETTINGS, "--allow-exec", "--webhook-hosts", hook, *settings])
        if self.kind == "exec":
            self.change("/processors", exec=shlex.join(["exec", sys.executable, "-S", HANDLER, "exec"]), **create)
        elif self.kind == "webhook":
            self.receiver = self._start("receiver", [sys.executable, HANDLER, hook.rpartition(":")[2]])
            self.receiver.wait_ready()
            # Each node has its name as this secret, so that the receiver can tell the nodes apart.
            self.change("/processors", webhook=f"http://{hook}/", webhook_headers={"place": "{secret:PLACE}"}, **create)
        elif self.kind in WORKERS:
            self._start_workers(workers)
        wait("the processor exists", lambda: self.get("/processors"))

    def _start(self, name, command, **variables):
        service = Service(self._folder, name, command, {**self.variables, "FAILURES_PLACE": name, **variables})
        self._cleanup.callback(service.kill)
        service.start()
        return service

    def _start_nodes(self, settings):
        serve = [program("EVENER_PROGRAMS")] if self.kind == "embedded" else [program("EVENER_BINARY"), "serve"]
        first = None
        for name in ("node-1", "node-2", "node-3"):
            address, peer = reserve_address(self._cleanup), reserve_address(self._cleanup)
            command = [*serve, "--data", self._folder / name, "--name", name, "--listen", address, *settings]
            command += ["--peer-listen", peer, *(("--join", first) if first else ("--bootstrap",))]
            node = self._start(name, command, EVENER_SECRET_PLACE=name)
            node.address, first = address, first or peer
            node.wait_ready()
            self.nodes.append(node)
        self.wait_whole()

    def _start_workers(self, count):
        if self.kind == "rust":
            command = [program("EVENER_PROGRAMS")]
        elif self.kind == "python":
            command = [sys.executable, HANDLER, "worker"]
        else:
            command = ["node", program("EVENER_TYPESCRIPT_HANDLER")]
        servers = ",".join(f"http://{node.address}" for node in self.nodes)
        for name in (f"worker-{number + 1}" for number in range(count)):
            self.workers.append(self._start(name, command, EVENER_SERVER=servers, EVENER_WORKER=name))
        self._connections()

    def _connections(self):
        """Returns each worker's entry for each node. The status leaves out those of a node that answers late."""

        def complete():
            entries = self.get("/status/cluster")["workers"]
            return len(entries) == len(self.nodes) * len(self.workers) and entries

        return wait("the workers are connected to all nodes", complete)

    def places(self):
        """Returns the services that call the handler."""
        return self.workers or self.nodes

    def shares(self):
        """Returns the number of segments of each place, by name."""
        shares = {place.name: 0 for place in self.places()}
        for entry in self._connections() if self.workers else self.get("/status/cluster")["members"]:
            shares[entry["name"]] += entry["segments"]
        return shares

    def crashes(self):
        """Returns the number of crashes of each service that has any, by name."""
        return {it.name: it.crashes for it in [*self.nodes, *self.workers, self.receiver] if it and it.crashes}
