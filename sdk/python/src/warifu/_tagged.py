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
from fractions import Fraction
from uuid import UUID
from zoneinfo import ZoneInfo

from warifu import _pydantic

_INSTANCE, _BY_FIELDS, _URL, _ZONED = "@", "=", "url", "zoned"
_SEPARATOR = "\n"  # between a tag and its arguments
_JSON_KEY = "key"  # a dict's key is the JSON text of another type than str

# Stored results use the names of these types as tags.
COLLECTIONS: tuple[type, ...] = (tuple, set, frozenset)
PARSERS: dict[type, Callable[[str], object]] = {
    Decimal: Decimal,
    UUID: UUID,
    datetime: datetime.fromisoformat,  # before date, which is its base class
    date: date.fromisoformat,
    time: time.fromisoformat,
    timedelta: lambda seconds: timedelta(microseconds=round(Fraction(seconds) * 10**6)),
    bytes: lambda text: base64.b64decode(text, validate=True),
    float: float,  # for NaN and the infinities
}
_TYPES = {kind.__name__: kind for kind in (*COLLECTIONS, *PARSERS)}


@dataclass(eq=False)
class Instance:
    """An object of an application's class. Its name only selects among the classes that the reader's annotation allows."""

    name: str
    data: object
    by_fields: bool = False  # the data is a model's field values, which must not be validated again
    unset: frozenset[str] = frozenset()  # the names that are in only one of the data and a model's model_fields_set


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
            seconds, microseconds = divmod(abs(scalar // timedelta.resolution), 10**6)  # a float would round
            return f"{'-' if scalar.days < 0 else ''}{seconds}.{microseconds:06}"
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
            tags.append(_SEPARATOR.join([_BY_FIELDS if tree.by_fields else _INSTANCE, tree.name, *sorted(tree.unset)]))
            return flatten(tree.data, tags)
        case dict():
            tags.append("")
            return {_flatten_key(key, tags): flatten(item, tags) for key, item in tree.items()}
        case list() | tuple() | set() | frozenset():
            tags.append("" if isinstance(tree, list) else type(tree).__name__)
            return [flatten(item, tags) for item in tree]
        case datetime(tzinfo=ZoneInfo(key=str(zone))):
            tags.append(_SEPARATOR.join([_ZONED, zone, str(tree.fold)]))
            return text_of(tree)
        case _ if _pydantic.is_url(type(tree)):
            tags.append(_SEPARATOR.join([_URL, type(tree).__name__]))
            return text_of(tree)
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
    tag, *arguments = next(tags).split(_SEPARATOR)
    if tag in (_INSTANCE, _BY_FIELDS):
        return Instance(arguments[0], restore(plain, tags), tag == _BY_FIELDS, frozenset(arguments[1:]))
    if tag == _ZONED:
        return datetime.fromisoformat(str(plain)).replace(tzinfo=ZoneInfo(arguments[0]), fold=int(arguments[1]))
    if tag == _URL:
        return _pydantic.url(arguments[0], str(plain))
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
