"""A process of the worker program under test."""

import os
import signal
import subprocess

from .processes import ENVIRONMENT, spawn, wait


class Worker:
    def __init__(self, command, folder, name, variables):
        """Starts the program. Variables whose value is None are left unset."""
        self.name = name
        self._log, self._hang = folder / f"{name}.log", folder / f"{name}.hang"
        inherited = {key: value for key, value in ENVIRONMENT.items() if not key.startswith(("EVENER_", "WORKER_"))}
        variables = {"EVENER_WORKER": name, "WORKER_HANG": self._hang, **variables}
        given = {key: str(value) for key, value in variables.items() if value is not None}
        with self._log.open("w") as log:
            self._process = spawn(command, env=inherited | given, stdout=log, stderr=subprocess.STDOUT)
        self.pid = self._process.pid
        self._may_exit = False

    def log(self):
        return self._log.read_text(errors="replace")

    def check(self):
        """Fails if the worker has exited by itself."""
        if self._process.poll() is not None and not self._may_exit:
            raise AssertionError(f"worker {self.name} exited with {self._process.returncode}:\n{self.log()[-2000:]}")

    def has_exited(self):
        """Returns whether the worker has exited, which it may do from now on."""
        self._may_exit = True
        return self._process.poll() is not None

    def hang(self):
        """Makes every handler that begins from now on wait until `release`."""
        self._hang.touch()

    def release(self):
        self._hang.unlink()

    def freeze(self):
        self._process.send_signal(signal.SIGSTOP)
        # On a busy machine, its threads may run for some more milliseconds.
        if self._process.returncode is None:
            os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def thaw(self):
        self._process.send_signal(signal.SIGCONT)

    def kill(self):
        self._may_exit = True
        self._process.kill()
        self._process.wait()

    def terminate(self):
        self.check()
        self._may_exit = True
        self._process.terminate()

    def exit_status(self):
        self._may_exit = True
        wait(f"worker {self.name} exits", lambda: self._process.poll() is not None)
        return self._process.returncode

    def stop(self):
        """Sends SIGTERM, unless `terminate` has, and waits for an orderly exit."""
        if not self._may_exit:
            self.terminate()
        status = self.exit_status()
        assert status == 0, f"worker {self.name} exited with {status} after SIGTERM:\n{self.log()[-2000:]}"
