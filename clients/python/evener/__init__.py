"""Client of Evener, an event store and event processor in one."""

from .aio import AsyncClient
from .calls import Appended
from .client import Client
from .error import ErasedError, EvenerError
from .event import Event
from .reading import AsyncReading, Reading, Snapshot
from .work import Delivery, Reset, SetAside, Skip

__all__ = [
    "Appended",
    "AsyncClient",
    "AsyncReading",
    "Client",
    "Delivery",
    "ErasedError",
    "EvenerError",
    "Event",
    "Reading",
    "Reset",
    "SetAside",
    "Skip",
    "Snapshot",
]
