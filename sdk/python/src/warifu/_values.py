"""Takes a handler's value apart into standard types, and compares it with its replay."""

import dataclasses
from collections.abc import Iterator
from datetime import datetime
from enum import Enum
from functools import cached_property, partial
from typing import cast

from warifu import _pydantic
from warifu._tagged import COLLECTIONS, PARSERS, Instance, text_of

_SCALARS = (str, int, type(None), *PARSERS)


def tree_of(value: object, *, by_fields: bool) -> object:
    """Returns the value in the types that `flatten` takes. With `by_fields`, no serializer of a model runs."""
    kind, part = type(value), partial(tree_of, by_fields=by_fields)
    if isinstance(value, Enum):
        return Instance(kind.__name__, part(value.value))
    if _pydantic.is_model(kind):
        return _model_tree(value, by_fields=by_fields)
    if isinstance(value, _SCALARS) or _pydantic.is_url(kind):
        return value
    if isinstance(value, dict):
        return {part(key): part(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return next(base for base in (list, *COLLECTIONS) if isinstance(value, base))(map(part, value))
    if dataclasses.is_dataclass(value):
        check_not_mapped(kind)
        return Instance(kind.__name__, part(_state(value)))
    if isinstance(value, Iterator):  # a TypeError would make a model try its JSON mode
        raise ValueError("reading an iterator would take its items from the first caller")  # noqa: TRY004
    return Instance(kind.__name__, _pydantic.dump(value, "json"))


def _model_tree(model: object, *, by_fields: bool) -> Instance:
    kind = type(model)
    if by_fields and _pydantic.is_constructible(kind):
        data = tree_of(_pydantic.field_values(kind, model), by_fields=True)
    else:
        by_fields = False
        try:  # Python mode keeps the types in a field that is annotated with Any
            data = tree_of(_pydantic.dump(model, "python"), by_fields=False)
        except TypeError:  # a field's serializer may apply only to JSON
            data = _pydantic.dump(model, "json")
    names = {"root"} if getattr(kind, "__pydantic_root_model__", False) or not isinstance(data, dict) else set(data)
    unset = () if dataclasses.is_dataclass(kind) else names ^ _pydantic.fields_set(model)
    return Instance(kind.__name__, data, by_fields, frozenset(unset))


def check_not_mapped(kind: type) -> None:
    if hasattr(kind, "__mapper__"):
        raise TypeError(f"{kind.__name__} is mapped by SQLAlchemy and needs a session, so copy its columns to a plain dataclass")


def check_same(value: object, replay: object, path: str = "value", *, fields_set: bool = True) -> None:
    """Raises ValueError for the first part that differs. NaN equals itself, and objects must agree in class and state."""
    is_object = dataclasses.is_dataclass(value) or _pydantic.is_model(type(value))
    if is_object and type(value) is type(replay):
        ours, theirs = _state(value), _state(replay)
        for name in ours | theirs:
            check_same(ours.get(name, ...), theirs.get(name, ...), f"{path}.{name}", fields_set=fields_set)
        if fields_set:
            check_same(_pydantic.fields_set(value), _pydantic.fields_set(replay), f"{path}.model_fields_set")
    elif isinstance(value, dict) and isinstance(replay, dict) and value.keys() == replay.keys():
        for key, item in value.items():
            check_same(item, replay[key], f"{path}[{key!r}]", fields_set=fields_set)
    elif _are_both(list, value, replay) or _are_both(tuple, value, replay):
        for index, (item, other) in enumerate(zip(cast(list[object], value), cast(list[object], replay), strict=True)):
            check_same(item, other, f"{path}[{index}]", fields_set=fields_set)
    elif is_object or not _equal(value, replay):
        if type(value) is type(replay):
            raise ValueError(f"{path} would differ in a replay")
        raise ValueError(f"{path} has the type {type(value).__name__}, but its annotation gives {type(replay).__name__}")


def _are_both(kind: type, value: object, replay: object) -> bool:
    return isinstance(value, kind) and isinstance(replay, kind)


def _equal(value: object, replay: object) -> bool:
    if any(_are_both(kind, value, replay) for kind in PARSERS):  # in a repeated hour, equal text does not imply ==
        return text_of(value) == text_of(replay) and (not isinstance(value, datetime) or value == replay)
    return value == replay


def _state(value: object) -> dict[str, object]:
    if not dataclasses.is_dataclass(value):
        return _pydantic.state(value)
    attributes = {
        name: item
        for name, item in getattr(value, "__dict__", {}).items()
        if not name.startswith("__") and not isinstance(getattr(type(value), name, None), cached_property)
    }
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)} | attributes
