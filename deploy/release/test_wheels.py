"""A user's test, which `check` runs in an environment that has both wheels and is not activated."""

import os
import shutil

from evener import Client, Event


def test_the_fixture_starts_the_binary_of_the_wheel(evener_client: Client) -> None:
    assert shutil.which("evener") is None and "EVENER_BINARY" not in os.environ
    evener_client.append(Event("placed", subject="order-1"))
    assert [event.type for event in evener_client.read(stream="order-1")] == ["placed"]
