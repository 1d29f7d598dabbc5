"""Building data classes and Pydantic models from JSON, by the annotations of their fields."""

from __future__ import annotations

import dataclasses
import json
from collections import abc
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from .values import from_json, is_model

Decoder = Callable[[Any], Any]

_PARSERS: dict[Any, Decoder] = {
    # Python 3.10 does not know the suffix `Z`.
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    date: date.fromisoformat,
    UUID: UUID,
}
_COLLECTIONS: dict[Any, Decoder] = {list: list, abc.Sequence: list, set: set, abc.Set: set, frozenset: frozenset}


def decode(cls: Any, encoded: bytes) -> Any:
    """Returns an instance of a class. Unknown fields are ignored. Raises `ValueError` if the JSON does not fit."""
    try:
        return cls.model_validate_json(encoded) if is_model(cls) else _instance(cls, from_json(encoded))
    except (TypeError, ArithmeticError) as error:
        raise ValueError(str(error)) from error


def _instance(cls: Any, value: Any) -> Any:
    given, fields = _expect(value, dict), {}
    for name, decoder in _fields(cls):
        if name in given:
            try:
                fields[name] = decoder(given[name])
            except (ValueError, TypeError, ArithmeticError) as error:
                raise ValueError(f"field `{name}`: {error}") from None
    return cls(**fields)


@cache
def _fields(cls: Any) -> list[tuple[str, Decoder]]:
    hints = get_type_hints(cls, localns={cls.__name__: cls})
    return [(field.name, _decoder(hints[field.name])) for field in dataclasses.fields(cls) if field.init]


def _decoder(hint: Any) -> Decoder:
    kind, arguments = get_origin(hint) or hint, get_args(hint)
    if hasattr(hint, "__supertype__"):
        return _decoder(hint.__supertype__)
    if kind in (Union, UnionType):
        return _union(hint)
    if kind is Literal:
        return lambda value: value if value in arguments else _refuse(value, hint)
    if kind is tuple and arguments and arguments[-1] is not Ellipsis:
        parts = [_decoder(argument) for argument in arguments]
        return lambda value: tuple(part(item) for part, item in zip(parts, _expect(value, list), strict=True))
    if kind is tuple or kind in _COLLECTIONS:
        collect, item = _COLLECTIONS.get(kind, tuple), _decoder(arguments[0] if arguments else Any)
        return lambda value: collect(map(item, _expect(value, list)))
    if kind in (dict, abc.Mapping) and arguments:
        key, item = _key(_decoder(arguments[0])), _decoder(arguments[1])
        return lambda value: {key(name): item(entry) for name, entry in _expect(value, dict).items()}
    return _single(kind)


def _single(kind: Any) -> Decoder:
    if kind in (str, int, bool, dict, NoneType):
        return lambda value: _expect(value, kind)
    if kind in (float, Decimal):
        accepted = (int, float) if kind is float else (int, float, str)
        return lambda value: kind(str(value)) if type(value) in accepted else _refuse(value, kind)
    if kind in _PARSERS:
        return lambda value: _PARSERS[kind](_expect(value, str))
    if isinstance(kind, type) and issubclass(kind, Enum):
        return kind
    if is_model(kind):
        return lambda value: kind.model_validate_json(json.dumps(value))
    if dataclasses.is_dataclass(kind):
        return lambda value: _instance(kind, value)
    return lambda value: value


def _union(hint: Any) -> Decoder:
    members = [_decoder(member) for member in get_args(hint) if member is not NoneType]
    is_optional = NoneType in get_args(hint)

    def first_that_fits(value: Any) -> Any:
        if value is None and is_optional:
            return None
        for member in members[:-1]:
            try:
                return member(value)
            except (ValueError, TypeError, ArithmeticError):
                continue
        return members[-1](value)

    return first_that_fits


def _key(decoder: Decoder) -> Decoder:
    """Returns the decoder of an object's keys, which are strings even if they stand for numbers."""

    def key(name: str) -> Any:
        try:
            return decoder(name)
        except ValueError:
            return decoder(json.loads(name))

    return key


def _expect(value: Any, kind: type) -> Any:
    return value if type(value) is kind else _refuse(value, kind)


def _refuse(value: Any, hint: Any) -> Any:
    # The value is left out: it may be personal data, and a cause is not erased with its event.
    raise ValueError(f"expected {hint.__name__ if isinstance(hint, type) else hint}, found {type(value).__name__}")
