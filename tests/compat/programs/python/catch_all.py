"""From 0.3.0: a handler that takes every event of its processor, whatever types the program has declared."""

from evener import Client

with Client() as client:
    client.work("p", lambda delivery: print(delivery.event.type), create={"types": ["placed"], "segments": 1})
