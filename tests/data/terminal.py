"""Runs a live view in a pseudo-terminal, ends it, and prints its exit status.

Usage: terminal.py quit|hangup|close PROGRAM ARGUMENT...
`close` closes a terminal that does not control the program, which then gets no SIGHUP.
"""

import fcntl
import os
import struct
import subprocess
import sys
import termios
import threading
from contextlib import suppress

HIDE_CURSOR = b"\x1b[?25l"
ending, *command = sys.argv[1:]
ours, theirs = os.openpty()
fcntl.ioctl(ours, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))


def attach() -> None:
    os.setsid()
    if ending != "close":
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)


program = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, preexec_fn=attach)
os.close(theirs)
deadline = threading.Timer(60, program.kill)
deadline.daemon = True
deadline.start()
shown = b""
while HIDE_CURSOR not in shown:
    shown += os.read(ours, 65536)
# By its next output, the program is reading keys.
os.read(ours, 65536)
if ending == "quit":
    os.write(ours, b"q")
    with suppress(OSError):
        while os.read(ours, 65536):
            pass
else:
    os.close(ours)
print(program.wait())
