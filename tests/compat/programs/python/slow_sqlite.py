"""From 0.3.0: a healthy projection whose 16 segments take turns at one SQLite file."""

import sys
import time

from evener import Client, Sqlite


def insert(batch):
    batch.transaction.executemany("INSERT INTO entries VALUES (?)", [(event.data,) for event in batch.events])
    time.sleep(0.42)


with Client() as client:
    client.work("p", insert, create={"segments": 16}, batch=4, database=Sqlite(sys.argv[1]))
