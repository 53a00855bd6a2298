"""Takes a handler's value apart into standard types, and compares it with its replay."""

import dataclasses
from collections.abc import Iterator
from enum import Enum

from warifu import _pydantic
from warifu._tagged import COLLECTIONS, PARSERS, Instance, text_of

_SCALARS = (str, int, type(None), *PARSERS)


def tree_of(value: object) -> object:
    """Returns the value in the types that `flatten` takes."""
    name = type(value).__name__
    if isinstance(value, Enum):
        return Instance(name, tree_of(value.value))
    if _pydantic.is_model(type(value)):
        try:  # Python mode keeps the types in a field that is annotated with Any
            return Instance(name, tree_of(_pydantic.dump(value, "python")))
        except TypeError:  # a field's serializer may apply only to JSON
            return Instance(name, _pydantic.dump(value, "json"))
    if isinstance(value, _SCALARS):
        return value
    if isinstance(value, dict):
        return {tree_of(key): tree_of(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return next(kind for kind in (list, *COLLECTIONS) if isinstance(value, kind))(map(tree_of, value))
    if dataclasses.is_dataclass(value):
        return Instance(name, tree_of(_state(value)))
    if isinstance(value, Iterator):  # a TypeError would make a model try its JSON mode
        raise ValueError("reading an iterator would take its items from the first caller")  # noqa: TRY004
    return Instance(name, _pydantic.dump(value, "json"))


def same(value: object, replay: object) -> bool:
    """Like ==, but NaN equals itself, and objects are compared by their class and all their fields."""
    if dataclasses.is_dataclass(value) or _pydantic.is_model(type(value)):
        return type(value) is type(replay) and same(_state(value), _state(replay))
    if isinstance(value, dict) and isinstance(replay, dict):
        return value.keys() == replay.keys() and all(same(item, replay[key]) for key, item in value.items())
    for kind in list, tuple:
        if isinstance(value, kind) and isinstance(replay, kind):
            return len(value) == len(replay) and all(map(same, value, replay, strict=True))
    if any(isinstance(value, kind) and isinstance(replay, kind) for kind in PARSERS):
        return text_of(value) == text_of(replay)  # == also fails for a time in the repeated hour of a time zone
    return value == replay


def _state(value: object) -> dict[str, object]:
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return _pydantic.state(value)
