"""The check that an instance is read back as it was written.

A value may take the one type that its field is annotated with, as a tuple does in a `list[int]`, or a string in a
`UUID`. In a union, and without an annotation, the type is part of the value. If such a value is read as its plain JSON,
as a `UUID` in a `dict` is read as a string, only its form changes. That is a warning, because programs rely on it.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from enum import Enum
from itertools import cycle
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin

from .decoding import hints_of
from .once import warn_once
from .typed import EventType, read_as
from .values import is_model, to_json

_HINT = (
    "annotate each field with the exact type of its value, and give classes of a union that have the same fields a "
    "`Literal` field that tells them apart"
)
_SETS = (set, frozenset)
_COLLECTIONS = (dict, list, tuple, *_SETS)


def check_event(name: str, data: object, encoded: bytes | None = None) -> None:
    """Raises `ValueError` if `data` is an instance of the event type `name` that a read would not return."""
    cls = type(data)
    if (declared := EventType.of(cls)) is None or declared.name != name:
        return
    encoded = encoded or to_json(data).encode()
    forms: list[str] = []
    try:
        loss = next(_losses(data, read_as(cls, name, encoded), cls, "", forms), None)
    except ValueError as error:
        loss = str(error)
    except NameError as error:
        # A read with this class fails too, so it returns nothing wrong, and the program may never try one.
        warn_once(("annotations", name), f"{cls.__name__} cannot be read back until its annotations resolve: {error}")
        return
    if loss is not None:
        raise ValueError(f"the {name} event would not be read back as a {cls.__name__}: {loss}; {_HINT}")
    if forms:
        warn_once(("form", name), f"in the {name} event, {forms[0]}; to keep such types, name them in its annotation")


def _losses(given: Any, read: Any, hint: Any, path: str, forms: list[str]) -> Iterator[str]:
    """Describes the losses, and adds the changes of form to `forms`. Values are left out: they may be personal data."""
    if given == read:
        return
    hint, is_same_type = _only_type(hint, read), type(given) is type(read)
    arguments = [it for it in get_args(hint) if it is not Ellipsis] or [Any]
    changed = f"field `{path}` would be read with another value"
    if not is_same_type and (hint is Any or _is_record(given)):
        before, after = type(given).__name__, type(read).__name__
        if not _is_plain_form(given, read):
            yield f"field `{path}` is a {before}, and would be read as a {after}"
        forms.append(f"field `{path}` holds a value of type {before}, which is stored, but read back as {after}")
        if not isinstance(given, _COLLECTIONS):
            return
    if _is_record(read) and (is_same_type or isinstance(given, dict)):
        fields = _fields(read)
        for name, value in ({name: getattr(given, name) for name in _fields(given)} if is_same_type else given).items():
            inner = f"{path}.{name}".lstrip(".")
            if hasattr(read, name):
                yield from _losses(value, getattr(read, name), fields.get(name, Any), inner, forms)
            else:
                yield f"field `{inner}` would be lost"
    elif isinstance(given, _COLLECTIONS) and isinstance(read, _COLLECTIONS):
        is_unordered = isinstance(given, _SETS) or isinstance(read, _SETS)
        if len(given) != len(read):
            yield changed
        for one, other, item in zip(_items(given, is_unordered), _items(read, is_unordered), cycle(arguments)):
            yield from _losses(one, other, item, path, forms)
    elif not _is_same_scalar(given, read):
        yield changed


def _is_plain_form(given: Any, read: Any) -> bool:
    # Any other number has been converted by a decoder, and None may stand for NaN.
    is_member = isinstance(given, Enum) and type(read) in (int, float) and given.value == read
    return is_member or type(read) in (str, list, dict)


def _is_same_scalar(given: Any, read: Any) -> bool:
    if type(given) is not type(read):
        # The decoder has parsed the value, which loses nothing unless it is rounded.
        return not isinstance(read, float)
    # NaN is unequal to itself, and so is a time in the repeated hour of its zone to the same time with an offset.
    try:
        return to_json(given) == to_json(read)
    except TypeError:
        return False


def _only_type(hint: Any, read: object) -> Any:
    """Returns the one type that an annotation allows beside None, if the value was read as that; otherwise `Any`."""
    members = [it for it in get_args(hint) if it is not NoneType] if get_origin(hint) in (Union, UnionType) else [hint]
    only = getattr(members[0], "__supertype__", members[0])
    kind = get_origin(only) or only
    is_abstract = getattr(kind, "__module__", "") == "collections.abc"
    return only if len(members) == 1 and (kind is type(read) or is_abstract) else Any


def _is_record(value: object) -> bool:
    return dataclasses.is_dataclass(value) or is_model(type(value))


def _fields(record: Any) -> dict[str, Any]:
    """Returns the annotations of the fields that count. Pydantic has converted the values of a model already."""
    cls = record.__class__
    if is_model(cls):
        stored = [name for name, field in cls.model_fields.items() if not field.exclude]
        return dict.fromkeys([*stored, *(record.model_extra or ())], Any)
    return {field.name: hints_of(cls)[field.name] for field in dataclasses.fields(cls) if field.compare}


def _items(collection: Any, is_unordered: bool) -> list[Any]:
    if isinstance(collection, dict):
        return [part for entry in collection.items() for part in entry]
    return sorted(collection, key=str) if is_unordered else list(collection)
