"""Python's values, as the servers take them."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterable
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID


def text(value: str | UUID | datetime | None) -> str | None:
    """Returns an id, a name or a time as a string."""
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError(f"the time {value} has no time zone: give it one, such as tzinfo=timezone.utc")
        return value.isoformat()
    return str(value) if isinstance(value, UUID) else value


def texts(name: str, values: Iterable[str]) -> list[str]:
    """Returns the values of a list. A text is refused: it would be a list of its characters."""
    if isinstance(values, str):
        raise TypeError(f"`{name}` must be a list: write [{values!r}]")
    return list(values)


def to_json(value: object, separators: tuple[str, str] = (",", ":")) -> str:
    """Encodes a value. Dates, UUIDs and decimals become strings, and data classes objects."""
    return json.dumps(value, separators=separators, default=_plain)


def payload(data: object) -> dict[str, bytes]:
    """Returns the field of a message that holds this data."""
    return {"binary": bytes(data)} if isinstance(data, (bytes, bytearray)) else {"json": to_json(data).encode()}


def data_of(message: Any) -> Any:
    """Returns the data of an event or a snapshot."""
    return json.loads(message.json) if message.HasField("json") else optional(message, "binary")


def optional(message: Any, name: str) -> Any:
    """Returns a field of a message, or None if it is absent."""
    return getattr(message, name) if message.HasField(name) else None


def _plain(value: object) -> object:
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, (UUID, Decimal)):
        return str(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"a {type(value).__name__} cannot be stored as JSON: convert it to a dict, list, string or number")
