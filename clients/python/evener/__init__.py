"""Client of Evener, an event store and event processor in one."""

from .aggregates import Loaded, aggregate
from .aio import AsyncClient
from .calls import Appended
from .checkpoint.sqlite import Sqlite
from .checkpoint.tables import CHECKPOINT_TABLES
from .client import Client
from .error import ErasedError, EvenerError
from .event import Event
from .listing import ListedStream, ListedType
from .reading import AsyncReading, Reading, Snapshot
from .timer import Timer
from .typed import event_type
from .work import Batch, Cancelled, Component, Delivery, Process, Reset, Retry, SetAside, Skip, Unavailable

__all__ = [
    "CHECKPOINT_TABLES",
    "Appended",
    "AsyncClient",
    "AsyncReading",
    "Batch",
    "Cancelled",
    "Client",
    "Component",
    "Delivery",
    "ErasedError",
    "EvenerError",
    "Event",
    "ListedStream",
    "ListedType",
    "Loaded",
    "Process",
    "Reading",
    "Reset",
    "Retry",
    "SetAside",
    "Skip",
    "Snapshot",
    "Sqlite",
    "Timer",
    "Unavailable",
    "aggregate",
    "event_type",
]
