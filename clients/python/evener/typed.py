"""Event types that are classes: data classes and Pydantic models."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum
from string import Formatter
from typing import Any, ClassVar, Protocol, TypeVar

from .values import is_model, texts

C = TypeVar("C", bound=type)


class _DataClass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _Model(Protocol):
    def model_dump(self) -> Any: ...


#: An `Event`, or an instance of a class with `@event_type`.
AnyEvent = _DataClass | _Model
#: Event types, by their names or their classes.
Types = Iterable[str | type]
#: The classes that the data of events is decoded to, by the names of their types.
Classes = dict[str, type]


def event_type(
    name: str, *, subject: str | None = None, key: str | None = None, tags: Iterable[str] = ()
) -> Callable[[C], C]:
    """Makes a data class or a Pydantic model the data of the events with the type `name`.

    `subject`, `key` and each of `tags` name a field, or are a template such as "account-{number}". The tag of the field
    `course` is "course={course}". An attribute is left out if one of its fields is None.
    """
    if not isinstance(name, str):
        raise TypeError('`event_type` needs the name of the type: write @event_type("order.placed")')

    def declare(cls: C) -> C:
        def template(given: str | None) -> Template | None:
            return None if given is None else Template(cls, given if "{" in given else f"{{{given}}}")

        field_names(cls)
        labels = [Template(cls, tag if "{" in tag else f"{tag}={{{tag}}}") for tag in texts("tags", tags)]
        cls.__evener_event__ = EventType(name, template(subject), template(key), labels)  # type: ignore[attr-defined]
        return cls

    return declare


@dataclass(frozen=True)
class EventType:
    """What `@event_type` has declared."""

    name: str
    subject: Template | None
    key: Template | None
    tags: list[Template]

    @staticmethod
    def of(cls: type) -> EventType | None:
        """Returns the declaration of a class. A subclass does not inherit it: it may have other fields."""
        found: EventType | None = vars(cls).get("__evener_event__")
        return found

    def attributes(self, data: object) -> dict[str, Any]:
        """Returns the attributes of the event with this data."""
        subject, key = (template and template.fill(data) for template in (self.subject, self.key))
        tags = [tag for template in self.tags if (tag := template.fill(data)) is not None]
        return {"type": self.name, "data": data, "subject": subject, "key": key, "tags": tags}


class Template:
    """A text with the names of fields in braces."""

    def __init__(self, cls: type, text: str):
        self.text, self._fields = text, [name for _, name, _, _ in Formatter().parse(text) if name is not None]
        for name in self._fields:
            if name not in field_names(cls):
                raise TypeError(f"{cls.__name__} has no field `{name}`; it has {', '.join(field_names(cls))}")

    def fill(self, data: object) -> str | None:
        values = {name: getattr(data, name) for name in self._fields}
        if any(value is None for value in values.values()):
            return None
        if any(isinstance(value, (list, tuple, set, frozenset, dict)) for value in values.values()):
            raise TypeError(f"{self.text!r} needs single values: use `Event.of(data, tags=[…])` for a collection")
        return self.text.format_map({name: it.value if isinstance(it, Enum) else it for name, it in values.items()})


def field_names(cls: type) -> list[str]:
    """Returns the fields of a data class or a Pydantic model."""
    if is_model(cls):
        return list(cls.model_fields)  # type: ignore[attr-defined]
    if not dataclasses.is_dataclass(cls):
        raise TypeError(f"{cls.__name__} is not a data class or a Pydantic model: put @dataclass directly above it")
    return [field.name for field in dataclasses.fields(cls)]


def type_names(types: Types, classes: Classes) -> list[str]:
    """Returns the names of types, and adds those that are classes to `classes`."""
    if isinstance(types, (str, type)):
        raise TypeError(f"`types` must be a list: write [{getattr(types, '__name__', repr(types))}]")
    return [_name(kind, classes) if isinstance(kind, type) else kind for kind in types]


def _name(cls: type, classes: Classes) -> str:
    if (declared := EventType.of(cls)) is None:
        raise TypeError(f'{cls.__name__} is not an event type: declare it with @event_type("…")')
    if (other := classes.setdefault(declared.name, cls)) is not cls:
        raise TypeError(f"{other.__name__} and {cls.__name__} both have the type {declared.name!r}")
    return declared.name
