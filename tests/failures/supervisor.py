"""Processes that are restarted when they end, as under a service manager."""

import socket
import sys
import threading
import time

from suite.processes import ENVIRONMENT, spawn, wait

#: The time between the end of a process and its restart, in seconds.
RESTART_DELAY = 0.5


class Service:
    """A supervised program. `crashes` counts how often it has ended by itself."""

    def __init__(self, folder, name, command, variables):
        self.name, self.crashes = name, 0
        self._command, self._output, self._log = command, folder / f"{name}.out", folder / f"{name}.log"
        self._environment = {key: value for key, value in ENVIRONMENT.items() if not key.startswith("EVENER_")}
        self._environment |= variables
        self._process, self._lock = None, threading.RLock()

    def start(self):
        with self._lock, self._output.open("w") as output, self._log.open("a") as log:
            self._process = spawn(self._command, env=self._environment, stdout=output, stderr=log)
            threading.Thread(target=self._supervise, args=[self._process], daemon=True).start()

    def wait_ready(self):
        """Waits for the line that a node or a receiver prints once it listens."""
        crashes = self.crashes
        wait(f"{self.name} is ready", lambda: self.crashes > crashes or self._output.read_text().endswith("\n"))
        assert self.crashes == crashes, f"{self.name} does not start:\n{self._log.read_text()[-2000:]}"

    def kill(self):
        """Sends SIGKILL. The program stays down until `start`."""
        with self._lock:
            process, self._process = self._process, None
        if process:
            process.kill()
            process.wait()

    def _supervise(self, process):
        process.wait()
        with self._lock:
            self.crashes += self._process is process
        time.sleep(RESTART_DELAY)
        with self._lock:
            if self._process is process:
                self.start()


def reserve_address(cleanup):
    """Returns a loopback address that stays free for a program until `cleanup` is closed, also between restarts."""
    reserved = cleanup.enter_context(socket.socket())
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    address = f"127.0.0.1:{reserved.getsockname()[1]}"
    # Only Linux lets a listener share the port of a bound socket.
    if sys.platform != "linux":
        reserved.close()
    return address
