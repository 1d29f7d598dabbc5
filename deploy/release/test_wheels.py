"""A user's tests, which `check` runs in an environment that has both wheels and is not activated."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from evener import Client, Event


def test_the_fixture_starts_the_binary_of_the_wheel(evener_client: Client) -> None:
    assert shutil.which("evener") is None and "EVENER_BINARY" not in os.environ
    evener_client.append(Event("placed", subject="order-1"))
    assert [event.type for event in evener_client.read(stream="order-1")] == ["placed"]


def test_a_bridge_names_the_artifacts_that_can_run_it() -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        command = [Path(sys.executable).with_name("evener"), *f"bridge out b kafka://{address} --topic t".split()]
        env = {"EVENER_SERVER": f"http://{address}"}
        result = subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 2
    for part in ["without support for brokers", "--features brokers", "Debian package"]:
        assert part in " ".join(result.stderr.split())
