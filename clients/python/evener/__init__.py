"""Client of Evener, an event store and event processor in one."""

from .client import Appended, Client, EvenerError, Event, Reading
from .work import Delivery, Reset, SetAside, Skip

__all__ = ["Appended", "Client", "Delivery", "EvenerError", "Event", "Reading", "Reset", "SetAside", "Skip"]
