"""Python's values, as the servers take them."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterable
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

_scan = json.JSONDecoder().raw_decode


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
    """Encodes a value. Dates, UUIDs and decimals become strings, sets lists, and data classes and models objects."""
    return json.dumps(value, separators=separators, default=_plain)


def from_json(encoded: bytes) -> Any:
    """Decodes JSON that a node has validated. For a small event, the checks of `json.loads` would triple the time."""
    return _scan(encoded.decode().lstrip())[0]


def payload(data: object) -> dict[str, bytes]:
    """Returns the field of a message that holds this data."""
    return {"binary": bytes(data)} if isinstance(data, (bytes, bytearray)) else {"json": to_json(data).encode()}


def data_of(message: Any) -> Any:
    """Returns the data of an event or a snapshot."""
    return json.loads(message.json) if message.HasField("json") else optional(message, "binary")


def optional(message: Any, name: str) -> Any:
    """Returns a field of a message, or None if it is absent."""
    return getattr(message, name) if message.HasField(name) else None


def is_model(cls: object) -> bool:
    """Returns whether a class is a model of Pydantic 2, without importing it."""
    return isinstance(cls, type) and hasattr(cls, "model_validate_json") and hasattr(cls, "model_dump")


def _plain(value: Any) -> object:
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, (UUID, Decimal)):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, (set, frozenset)):
        # A repeated append must have the same content.
        return sorted(value, key=to_json)
    if is_model(type(value)):
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: with_plain_keys(getattr(value, field.name)) for field in dataclasses.fields(value)}
    raise TypeError(f"a {type(value).__name__} cannot be stored as JSON: convert it to a dict, list, string or number")


def with_plain_keys(value: object) -> object:
    """Converts the keys of a field's dictionaries, which `json` does not pass to `_plain`."""
    if isinstance(value, dict):
        keys = (_plain(key) if isinstance(key, (date, UUID, Decimal, Enum)) else key for key in value)
        return dict(zip(keys, map(with_plain_keys, value.values()), strict=True))
    return [with_plain_keys(item) for item in value] if isinstance(value, (list, tuple)) else value
