"""Makes commands on Evener or PostgreSQL, as many as each line of stdin says: `decide.py URL STREAMS DATA [pure]`."""

import json
import sys
from collections.abc import Callable
from random import randint
from typing import Any

import psycopg

from evener import Client, Event

URL, STREAMS, DATA = sys.argv[1], int(sys.argv[2]), json.loads(sys.argv[3])
IS_PURE = sys.argv[4:] == ["pure"]
FIELDS = "position, revision, recorded_ms, id, source, type, subject, data"
SELECT = f"SELECT {FIELDS} FROM streams WHERE subject = %s ORDER BY revision"
INSERT = (
    "INSERT INTO streams (source, type, subject, revision, data) VALUES (%s, %s, %s, %s, %s) ON CONFLICT DO NOTHING"
)


def decide(history: list[Any]) -> Any:
    assert sum(data["cents"] for data in history) > 0
    return DATA


def on_evener() -> Callable[[str], object]:
    client = Client(URL)

    def pay(events: list[Event]) -> Event:
        return Event("paid", decide([event.data for event in events]))

    return lambda stream: client.decide(pay, stream=stream, pure=IS_PURE)


def on_postgres() -> Callable[[str], object]:
    cursor = psycopg.connect(URL, autocommit=True, prepare_threshold=0).cursor()

    def command(stream: str) -> None:
        rows = cursor.execute(SELECT, [stream]).fetchall()
        data = json.dumps(decide([row[-1] for row in rows]))
        if not cursor.execute(INSERT, ["python", "paid", stream, rows[-1][1] + 1, data]).rowcount:
            command(stream)

    return command


def main() -> None:
    command = on_postgres() if URL.startswith("postgres") else on_evener()
    for count in sys.stdin:
        for _ in range(int(count)):
            command(f"account-{randint(1, STREAMS)}")
        print("done", flush=True)


if __name__ == "__main__":
    main()
