"""Child processes that end with this one, and waiting for conditions."""

import os
import subprocess
import threading
import time

#: How long a wait lasts without any progress, in seconds.
TIMEOUT = 90
#: The range of the polling interval, in seconds. It grows during a wait, so that polling spares a busy machine.
POLL_INTERVAL_MIN, POLL_INTERVAL_MAX = 0.05, 1

#: The environment of child processes. Inheriting it can fail with EFAULT, because pytest changes it in another thread.
ENVIRONMENT = dict(os.environ)

#: Set to end all waits, as after Ctrl-C.
interrupted = threading.Event()

_lock = threading.Lock()
_watchdog = None


def spawn(command, **arguments):
    """Starts a process that is killed when this one ends, even if that is by SIGKILL."""
    global _watchdog
    with _lock:
        # The watchdog leads a new process group, and kills that group when its stdin is closed. It ignores the SIGHUP
        # that an orphaned group gets if one of its members is frozen.
        script = "trap '' HUP; read line; kill -s KILL 0"
        _watchdog = _watchdog or subprocess.Popen(
            ["sh", "-c", script], stdin=subprocess.PIPE, process_group=0, env=ENVIRONMENT
        )
    arguments.setdefault("env", ENVIRONMENT)
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, process_group=_watchdog.pid, **arguments)


def sleep(seconds):
    """Lets time pass: for a fault to last, or to observe that something does not happen."""
    if interrupted.wait(seconds):
        raise InterruptedError("the run was interrupted")


def wait(what, condition, progress=lambda: None):
    """Returns the first true result of `condition`. Fails if the result of `progress` stays the same for too long."""
    last = None
    began = since = time.monotonic()
    while not (result := condition()):
        if (current := progress()) != last:
            last, since = current, time.monotonic()
        if time.monotonic() - since > TIMEOUT:
            raise AssertionError(f"no progress for {TIMEOUT} s while waiting until {what}")
        sleep(min(POLL_INTERVAL_MIN + (time.monotonic() - began) / 10, POLL_INTERVAL_MAX))
    return result
