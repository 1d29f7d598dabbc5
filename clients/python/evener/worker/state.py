"""Loading the state of a process manager.

A node delivers an event only once everything is stored that was emitted for the earlier ones of its sequence. So the
state comes with each delivery, or is read as any aggregate, and nothing is cached.
"""

from collections.abc import Awaitable, Callable
from typing import Any

from ..aggregates import Loaded
from ..error import EvenerError
from ..fold import Fold
from ..lease import Lease
from ..once import warn_once
from ..runtime import resolved
from ..transport.status import Failure
from ..values import optional
from ..work import Cancelled, Retry, Unavailable
from .cause import with_trace

#: How long a load waits for a node, in seconds. An election is faster.
NODE_WAIT = 10.0
#: The codes of an unusable snapshot or event. They concern one sequence, so its segment must not wait.
SEQUENCE_CODES = ("EV0113", "EV0209", "EV0408", "EV0411")

#: The method of a client that reads an aggregate.
Load = Callable[[Fold], Loaded[Any] | Awaitable[Loaded[Any]]]


async def load_state(load: Load, aggregate: type, delivery: Any, lease: Lease, address: str, given: Any) -> Any:
    """Returns the state of a delivery's sequence as of its event, or raises the verdict on the delivery.

    `given` is the delivery's `own_state`, if it has a valid one.
    """
    failed = f"failed to load the state in the stream {delivery.own_stream}"
    # If no node answers, the verdict must arrive before the deadline, or else the event would lose an attempt.
    timeout = max(lease.patience(NODE_WAIT), 0.001)
    positions = {"start": delivery.own_from, "end": optional(delivery, "own_to")}
    try:
        fold = Fold(aggregate, delivery.own_stream, (), (), None, "fail", delivery.own_context, timeout, **positions)
        fold.given = given
        loaded = await resolved(load(fold))
    except (EvenerError, Failure) as error:
        code = error.code if isinstance(error, EvenerError) else None
        if code == "EV0111":
            raise Retry(f"{failed}: it has an erased event (EV0111)") from None
        if code in SEQUENCE_CODES:
            raise Retry(with_trace(error, f"{failed}: {error}")) from None
        warn_once(("state", address, code), f"{failed}: {error}")
        raise Unavailable(f"{failed}: {error}") from None
    except Exception as error:
        raise RuntimeError(failed) from error
    if lease.is_cancelled():
        raise Cancelled(lease.reason)
    return loaded.state
