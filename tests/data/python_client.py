"""Checks of the Python client against the node at EVENER_URI, which has the processors `checked` and `beside`."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from evener import Client, Event, EvenerError
from evener.v1 import evener_pb2 as pb
from evener.v1.evener_pb2_grpc import ProcessingServicer, add_ProcessingServicer_to_server

client = Client(os.environ["EVENER_URI"])


def refused(error, call):
    try:
        call()
    except error as expected:
        return expected
    raise AssertionError(f"{error} was expected")


# A text instead of a list would be a list of its characters, and a condition on them protects nothing.
refused(TypeError, lambda: client.read(tags="course=9"))
refused(TypeError, lambda: client.append(Event("t"), unless={"tags": "course=9"}))
refused(TypeError, lambda: client.append(Event("t", tags="course=9")))

# A failed read stays failed: it does not look like one without events.
reading = client.read(stream="")
first, second = (refused(EvenerError, lambda: next(reading)) for _ in range(2))
assert first.code == second.code == "EV0100", first

# An `async` function is run, and what it raises is its failure.
handled, stop = [], threading.Event()


async def handler(delivery):
    if delivery.attempt == 1:
        raise ValueError("half a character: \ud83d")
    handled.append(delivery.event.subject)
    if len(handled) == 3:
        stop.set()


client.append([Event("checked", subject=str(n)) for n in range(3)])
client.work("checked", handler, stop=stop)
assert sorted(handled) == ["0", "1", "2"], handled

# Events of one segment are handled at the same time, if the program offers that.
both, stop, met = threading.Barrier(2, timeout=20), threading.Event(), []


def meet(delivery):
    if delivery.event.subject == "first":
        # Now the server knows what the program offers.
        client.append([Event("met", subject=str(n)) for n in range(2)])
        return
    both.wait()
    met.append(delivery.attempt)
    if len(met) == 2:
        stop.set()


client.append(Event("met", subject="first"))
client.work("beside", meet, concurrency=2, stop=stop)
assert met == [1, 1], met

# An error ends the work instead of leaving it without connections.
refused(ValueError, lambda: client.work("checked", handler, credits=0))
refused(ValueError, lambda: client.work("checked", handler, concurrency=0))
refused(EvenerError, lambda: client.work("unknown", handler, create=False))
client.close()
refused(ValueError, lambda: client.work("checked", handler))


class Lossy(ProcessingServicer):
    """Delivers an event of each of eight segments, and loses the first connection at once."""

    def __init__(self):
        self.calls, self.answered, self.done = 0, set(), threading.Event()

    def Work(self, requests, context):
        self.calls += 1
        for number in range(8):
            event = pb.StoredEvent(event=pb.Event(id="1", source="/s", type="t"))
            yield pb.WorkResponse(delivery=pb.Delivery(delivery=number, segment=number, attempt=self.calls, event=event))
        if self.calls == 1:
            context.abort(grpc.StatusCode.UNAVAILABLE, "stopping")
        for request in requests:
            if request.HasField("answer"):
                self.answered.add(request.answer.delivery)
            if len(self.answered) == 8:
                self.done.set()


# Events that are delivered again wait for the earlier call of the handler, and for nothing else.
running = set()


def alone(delivery):
    assert delivery.segment not in running
    running.add(delivery.segment)
    time.sleep(0.01)
    running.remove(delivery.segment)


for _ in range(5):
    lossy, server, stop = Lossy(), grpc.server(ThreadPoolExecutor(4)), threading.Event()
    add_ProcessingServicer_to_server(lossy, server)
    client = Client(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
    server.start()
    working = threading.Thread(target=client.work, args=("checked", alone), kwargs={"stop": stop})
    working.start()
    assert lossy.done.wait(20), lossy.answered
    stop.set()
    server.stop(0)
    working.join()
