"""Writes a tree of standard types as plain JSON, and keeps the type of each node in a separate list of tags.

The other SDKs read only the JSON. The tags are in depth-first order, and an empty one marks a type that JSON has.
"""

import base64
import json
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

_INSTANCE = "@"
_JSON_KEY = "key"  # a dict's key is the JSON text of another type than str

# Stored results use the names of these types as tags.
COLLECTIONS: tuple[type, ...] = (tuple, set, frozenset)
PARSERS: dict[type, Callable[[str], object]] = {
    Decimal: Decimal,
    UUID: UUID,
    datetime: datetime.fromisoformat,  # before date, which is its base class
    date: date.fromisoformat,
    time: time.fromisoformat,
    timedelta: lambda seconds: timedelta(seconds=float(seconds)),
    bytes: lambda text: base64.b64decode(text, validate=True),
    float: float,  # for NaN and the infinities
}
_TYPES = {kind.__name__: kind for kind in (*COLLECTIONS, *PARSERS)}


@dataclass(eq=False)
class Instance:
    """An object of an application's class. Its name only selects among the classes that the reader's annotation allows."""

    name: str
    data: object


def is_json(value: object) -> bool:
    """Whether JSON alone keeps the value and all its types."""
    if type(value) is dict:
        return all(type(key) is str and is_json(item) for key, item in value.items())
    if type(value) is list:
        return all(map(is_json, value))
    return value is None or type(value) in (str, int, bool) or (type(value) is float and math.isfinite(value))


def text_of(scalar: object) -> str:
    match scalar:
        case date() | time():
            return scalar.isoformat()
        case timedelta():
            return f"{scalar.total_seconds():f}"
        case bytes():
            return base64.b64encode(scalar).decode()
        case _:
            return str(scalar)


def flatten(tree: object, tags: list[str]) -> object:
    """Returns the tree's JSON form, and appends its tags."""
    if tree is None or isinstance(tree, str | int) or (isinstance(tree, float) and math.isfinite(tree)):
        tags.append("")
        return tree
    match tree:
        case Instance():
            tags.append(_INSTANCE + tree.name)
            return flatten(tree.data, tags)
        case dict():
            tags.append("")
            return {_flatten_key(key, tags): flatten(item, tags) for key, item in tree.items()}
        case list() | tuple() | set() | frozenset():
            tags.append("" if isinstance(tree, list) else type(tree).__name__)
            return [flatten(item, tags) for item in tree]
        case _:
            tags.append(next(kind.__name__ for kind in PARSERS if isinstance(tree, kind)))
            return text_of(tree)


def _flatten_key(key: object, tags: list[str]) -> str:
    start = len(tags)
    plain = flatten(key, tags)
    if isinstance(plain, str):
        return plain
    tags.insert(start, _JSON_KEY)
    return json.dumps(plain)


def restore(plain: object, tags: Iterator[str]) -> object:
    """The inverse of `flatten`."""
    tag = next(tags)
    if tag.startswith(_INSTANCE):
        return Instance(tag.removeprefix(_INSTANCE), restore(plain, tags))
    if tag == _JSON_KEY:
        return restore(json.loads(str(plain)), tags)
    if isinstance(plain, dict):
        return {restore(key, tags): restore(item, tags) for key, item in plain.items()}
    if isinstance(plain, list):
        return (_TYPES[tag] if tag else list)([restore(item, tags) for item in plain])
    return PARSERS[_TYPES[tag]](str(plain)) if tag else plain


def without_classes(tree: object) -> object:
    """Replaces each `Instance` with its data."""
    match tree:
        case Instance():
            return without_classes(tree.data)
        case dict():
            return {without_classes(key): without_classes(item) for key, item in tree.items()}
        case list() | tuple() | set() | frozenset():
            return type(tree)(map(without_classes, tree))
        case _:
            return tree
