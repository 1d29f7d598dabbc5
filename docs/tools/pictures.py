#!/usr/bin/env python3
"""Makes docs/demo.svg and docs/console.png with a given binary. Needs `.ci/install pictures`."""

import argparse
import codecs
import fcntl
import itertools
import json
import math
import os
import shutil
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import nodes

DOCS = Path(__file__).resolve().parents[1]
TERMTOSVG = DOCS.parent / "target/ci/bin/termtosvg"
CHROMIUM = os.environ.get("EVENER_CHROMIUM", "chromium")

COLUMNS, ROWS = 100, 28
#: The demo draws ten frames a second, which would make a file of several megabytes.
FRAME_SECONDS = 1.0
#: How long the report stays before the recording repeats.
REPORT_SECONDS = 8
OPEN_VIEW, CLOSE_VIEW, CLEAR = "\x1b[?1049h", "\x1b[?1049l", "\x1b[2J\x1b[H"
#: The 16 colours of the terminal. Most of termtosvg's own palettes have greys in place of the bright ones.
THEME = {
    "fg": "#e4e8f0",
    "bg": "#171b26",
    "palette": "#171b26:#f2777a:#6cc788:#e8b95a:#6fa1f5:#c78ff0:#5cc8d1:#c3c9d6:"
    "#7f889c:#ff9496:#8be0a4:#ffd166:#93baff:#dcb0ff:#84e0e8:#ffffff",
}

#: The width and height of the console's window, in CSS pixels.
WINDOW = "1380,840"
#: How long the load runs before the picture is taken.
LOAD_SECONDS = 75
#: The charts get 360 samples in this time, so one every two seconds.
HEALTH_WINDOW = "720s"
#: A handler program. With the argument `strict`, it fails for an order without an address.
HANDLER = """
import json, sys

for line in sys.stdin:
    delivery = json.loads(line)
    fails = "strict" in sys.argv and not delivery["event"]["data"]["address"]
    answer = {"error": "the order has no address"} if fails else {"ok": True}
    print(json.dumps({"delivery": delivery["delivery"], **answer}), flush=True)
"""


def record_demo(binary: Path) -> Iterator[tuple[float, str]]:
    """Runs the demo in a pseudo-terminal, and yields its output with the seconds since its start."""
    ours, theirs = os.openpty()
    fcntl.ioctl(ours, termios.TIOCSWINSZ, struct.pack("4H", ROWS, COLUMNS, 0, 0))
    environment = {name: value for name, value in nodes.ENVIRONMENT.items() if name != "NO_COLOR"}
    decoder, started = codecs.getincrementaldecoder("utf-8")(), time.monotonic()
    # In a session of its own, the demo cannot take the size of the caller's terminal.
    demo = subprocess.Popen(
        [binary.resolve(), "demo"], stdin=theirs, stdout=theirs, stderr=theirs, env=environment, start_new_session=True
    )
    os.close(theirs)
    try:
        # Linux reports the end of the output as an error.
        with suppress(OSError):
            while output := os.read(ours, 65536):
                yield time.monotonic() - started, decoder.decode(output)
    finally:
        os.close(ours)
    if demo.wait() != 0:
        sys.exit(f"error: the demo exited with status {demo.returncode}; run it to see why")


def frames(recording: list[tuple[float, str]]) -> Iterator[tuple[float, str]]:
    """Joins the output into frames. A frame ends only in a pause of the output, so it never has half a screen."""
    due, text = recording[0][0], ""
    for (at, output), (following, _) in itertools.pairwise([*recording, (math.inf, "")]):
        text += output
        if following - at > 0.05 and following > due + FRAME_SECONDS:
            # termtosvg has no alternate screen.
            yield due - recording[0][0], text.replace(OPEN_VIEW, CLEAR).replace(CLOSE_VIEW, CLEAR)
            due, text = due + FRAME_SECONDS, ""


def make_demo(binary: Path) -> None:
    # The recording begins with the live view, because some viewers show only the first frame.
    recording = list(itertools.dropwhile(lambda output: OPEN_VIEW not in output[1], record_demo(binary)))
    header = {"version": 2, "width": COLUMNS, "height": ROWS, "theme": THEME}
    lines = [json.dumps(header), *(json.dumps([at, "o", text]) for at, text in frames(recording))]
    with tempfile.TemporaryDirectory() as folder:
        cast = Path(folder, "demo.cast")
        cast.write_text("\n".join(lines))
        options = ["--template", "window_frame", "--theme", "auto", "--loop-delay", str(REPORT_SECONDS * 1000)]
        subprocess.run([TERMTOSVG, "render", cast, DOCS / "demo.svg", *options], check=True)


def append_orders(cluster: nodes.Cluster, stop: threading.Event) -> None:
    """Appends orders at a varying rate. Three of them have no address."""
    numbers, started = itertools.count(1), time.monotonic()
    while not stop.wait(0.02):
        elapsed = time.monotonic() - started
        events = [
            {"id": str(number), "source": "/shop", "type": "ordered", "subject": f"order-{number}"}
            | {"data": {"address": None if number in (700, 1900, 2600) else "1 Main Street"}}
            for number in itertools.islice(numbers, round(8 + 2 * math.sin(elapsed / 7) + math.sin(elapsed / 3)))
        ]
        cluster.request("/events", json.dumps({"events": events}).encode())


def take_screenshot(cluster: nodes.Cluster) -> None:
    command = [CHROMIUM, "--headless", "--disable-gpu", "--hide-scrollbars", "--virtual-time-budget=1000"]
    command += [f"--window-size={WINDOW}", "--force-device-scale-factor=1.5", "--disable-background-networking"]
    command += [f"--user-data-dir={cluster.folder / 'chromium'}", f"--screenshot={DOCS / 'console.png'}"]
    # Chromium does not start its sandbox as root.
    command += ["--no-sandbox"] if os.geteuid() == 0 else []
    subprocess.run([*command, cluster.url], check=True, timeout=60)


def make_console(binary: Path) -> None:
    flags = ["--allow-exec", "--health-window", HEALTH_WINDOW]
    with nodes.start(binary, 3, *flags) as cluster, ThreadPoolExecutor() as threads:
        (cluster.folder / "handler.py").write_text(HANDLER)
        for name in "balances", "receipts", "search-index":
            cluster.run("processor", "create", name, "--segments", "6", "--exec", "python3 handler.py")
        strict = ["--exec", "python3 handler.py strict", "--retry-attempts", "3"]
        cluster.run("processor", "create", "shipping", "--segments", "6", *strict)
        cluster.run("wait", "balanced")
        stop = threading.Event()
        load = threads.submit(append_orders, cluster, stop)
        try:
            time.sleep(LOAD_SECONDS)
            take_screenshot(cluster)
        finally:
            stop.set()
        load.result()


def main() -> None:
    makers = {"demo": make_demo, "console": make_console}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the path of an optimized `evener`")
    parser.add_argument("picture", nargs="?", choices=makers, help="make only this picture")
    arguments = parser.parse_args()
    if not arguments.binary.is_file():
        parser.error(f"there is no file {arguments.binary}")
    if not (TERMTOSVG.exists() and shutil.which(CHROMIUM)):
        sys.exit("error: termtosvg or Chromium is not installed; run .ci/install pictures")
    for name in [arguments.picture] if arguments.picture else makers:
        makers[name](arguments.binary)


if __name__ == "__main__":
    main()
