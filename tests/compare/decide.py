"""Makes commands on Evener or PostgreSQL, and prints their rate: `decide.py URL STREAMS DATA SECONDS [pure]`."""

import json
import sys
import time
from collections.abc import Callable
from random import randint
from typing import Any

import psycopg

from evener import Client, Event

URL, STREAMS, DATA, SECONDS = sys.argv[1], int(sys.argv[2]), json.loads(sys.argv[3]), float(sys.argv[4])
IS_PURE = sys.argv[5:] == ["pure"]
WARM_UP_COMMANDS = 100
SELECT = "SELECT position, id, revision, data FROM streams WHERE stream = %s ORDER BY revision"
INSERT = "INSERT INTO streams (stream, revision, data) VALUES (%s, %s, %s) ON CONFLICT DO NOTHING"


def decide(history: list[Any]) -> Any:
    assert sum(data["cents"] for data in history) >= 20
    return DATA


def on_evener() -> Callable[[int], object]:
    client = Client(URL)

    def pay(events: list[Event]) -> Event:
        return Event("paid", decide([event.data for event in events]))

    return lambda n: client.decide(pay, stream=f"account-{n}", pure=IS_PURE)


def on_postgres() -> Callable[[int], object]:
    cursor = psycopg.connect(URL, autocommit=True, prepare_threshold=0).cursor()

    def command(stream: int) -> None:
        rows = cursor.execute(SELECT, [stream]).fetchall()
        data = json.dumps(decide([row[3] for row in rows]))
        if not cursor.execute(INSERT, [stream, rows[-1][2] + 1, data]).rowcount:
            command(stream)

    return command


def main() -> None:
    command = on_postgres() if URL.startswith("postgres") else on_evener()
    for _ in range(WARM_UP_COMMANDS):
        command(randint(1, STREAMS))
    print("warm", flush=True)
    sys.stdin.read()
    begun, count = time.monotonic(), 0
    while (took := time.monotonic() - begun) < SECONDS:
        command(randint(1, STREAMS))
        count += 1
    print(count / took)


if __name__ == "__main__":
    main()
