"""Uses a secure node with the credentials of the environment, and prints the outcome of each step."""

import asyncio
import os
import sys
from collections.abc import Callable
from pathlib import Path

from evener import AsyncClient, Client, EvenerError, Event

url, plain_url, other_url, other_ca = sys.argv[1:]


def code(call: Callable[..., object], *args: object) -> str:
    try:
        call(*args)
    except EvenerError as error:
        return "temporary" if error.is_temporary else error.code
    return "ok"


for refused in [
    Client(url, ca=other_ca),
    Client(plain_url.replace("http://", "")),
    Client(url.replace("https:", "http:")),
    Client(url, token="unknown"),
]:
    print(code(refused.append, Event("t")), code(refused.work, "p", print))
token = Path(os.environ["EVENER_TOKEN_FILE"]).read_text()
print(code(Client(other_url, url, ca=Path(os.environ["EVENER_CA"]).read_bytes(), token=token).append, Event("t")))
client = Client(url)
assert client.admin.processor_show("p")["name"] == "p"
assert code(Client(url, ca=other_ca).admin.status) == "EV0740"
assert code(Client(plain_url.replace("http://", "")).admin.status) == "EV0741"
assert code(client.admin.token_list) == "EV0707"
assert code(asyncio.run, AsyncClient(url).head()) == "ok"
print(code(list, client.read(context="system")))
tail = client.tail()
print(next(tail).type)
print(code(client.work, "p", lambda _: print("handled", flush=True)), code(list, tail))
