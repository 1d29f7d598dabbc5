"""A Kafka consumer that handles at least once: `consume.py SERVERS`.

Each line of stdin is `batch COUNT` or `message COUNT`, and says what a commit covers. The program consumes that many
messages in a new group, and prints its rate after the first fifth.
"""

import json
import sys
import time
from uuid import uuid4

from confluent_kafka import Consumer, KafkaException

SETTINGS = {
    "bootstrap.servers": sys.argv[1],
    "auto.offset.reset": "earliest",
    # The background commit then covers only messages that are handled.
    "enable.auto.offset.store": False,
    # By default, fetching pauses for a second when the queue is full, and this consumer would empty it sooner.
    "fetch.queue.backoff.ms": 10,
}


def consume(consumer: Consumer, count: int, commits_each: bool) -> None:
    for _ in range(count):
        message = consumer.poll()
        if message.error():
            raise KafkaException(message.error())
        json.loads(message.value())
        if commits_each:
            consumer.commit(message, asynchronous=False)
        else:
            consumer.store_offsets(message)


for per, number in map(str.split, sys.stdin):
    count, commits_each = int(number), per == "message"
    consumer = Consumer(SETTINGS | {"group.id": str(uuid4()), "enable.auto.commit": not commits_each})
    consumer.subscribe(["events"])
    consume(consumer, count // 5, commits_each)
    begun = time.monotonic()
    consume(consumer, count - count // 5, commits_each)
    took = time.monotonic() - begun
    consumer.close()
    print((count - count // 5) / took, flush=True)
