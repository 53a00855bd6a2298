"""Strict JSON parsing, and RFC 8785 with one difference: an integer keeps its digits at any size."""

import json
import math
import re
from collections.abc import Iterator
from typing import Literal

import rfc8785

from warifu._errors import WarifuError

Code = Literal["SYNTAX", "UTF8", "SURROGATE", "DUPLICATE_KEY", "INTEGER", "RANGE", "DEPTH", "MISSING", "INTO_ARRAY"]
type Json = dict[str, Json] | list[Json] | str | bytes  # bytes hold a number or a literal as written

_DEPTH_MAX = 128
_TOKEN = re.compile(
    r'[ \t\r\n]*("(?:[^"\\\x00-\x1f]++|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*+"'
    r"|-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|true|false|null|.|\Z)",
    re.DOTALL,
)
_SCALAR = re.compile(r"-?[0-9].*|true|false|null")
_SURROGATE = re.compile("[\ud800-\udfff]")


class DigestError(WarifuError):
    """The body has no digest. `code` is the cause, and `pointer` is the value's JSON pointer."""

    def __init__(self, code: Code, pointer: str) -> None:
        super().__init__("INVALID", f"the body has no digest: {code} at {pointer[:256]!r}")
        self.args = (code, pointer)
        self.code, self.pointer = code, pointer


def parse(body: bytes) -> Json:
    """The json module accepts more than JSON, and does not tell which value is wrong."""
    tokens = (match[1] for match in _TOKEN.finditer(body.decode(errors="surrogateescape")))
    document = _value(next(tokens), tokens, "", 1)
    if next(tokens):
        raise DigestError("SYNTAX", "")
    return document


def _value(token: str, tokens: Iterator[str], pointer: str, depth: int) -> Json:
    if token not in ("{", "["):
        return token.encode() if _SCALAR.fullmatch(token) else _string(token, pointer)
    if depth > _DEPTH_MAX:
        raise DigestError("DEPTH", pointer)
    end = "}" if token == "{" else "]"
    members: dict[str, Json] = {}
    while (token := next(tokens)) != end:
        if members:
            if token != ",":
                raise DigestError("SYNTAX", pointer)
            token = next(tokens)
        name = str(len(members))
        if end == "}":
            name = _string(token, pointer)
            if name in members:
                raise DigestError("DUPLICATE_KEY", _child(pointer, name))
            if next(tokens) != ":":
                raise DigestError("SYNTAX", pointer)
            token = next(tokens)
        members[name] = _value(token, tokens, _child(pointer, name), depth + 1)
    return members if end == "}" else list(members.values())


def _string(token: str, pointer: str) -> str:
    if len(token) < 2 or token[0] != '"':
        raise DigestError("SYNTAX", pointer)
    text: str = json.loads(token)
    if _SURROGATE.search(text):
        raise DigestError("UTF8" if _SURROGATE.search(token) else "SURROGATE", pointer)
    return text


def serialize(value: Json, pointer: str = "") -> bytes:
    if isinstance(value, dict):
        names = sorted(value, key=lambda name: name.encode("utf-16-be"))
        members = (serialize(name) + b":" + serialize(value[name], _child(pointer, name)) for name in names)
        return b"{%b}" % b",".join(members)
    if isinstance(value, list):
        return b"[%b]" % b",".join(serialize(item, f"{pointer}/{index}") for index, item in enumerate(value))
    if isinstance(value, str):
        return rfc8785.dumps(value)
    if re.fullmatch(rb"-?[1-9][0-9]*|[a-z]+", value):
        return value
    number = float(value)
    if math.isinf(number) or (number == 0 and re.match(rb"[-0.]*[1-9]", value)):
        raise DigestError("RANGE", pointer)
    if 2**53 <= abs(number) < 1e21:  # after rounding, it would look like an exact integer
        raise DigestError("INTEGER", pointer)
    return rfc8785.dumps(number)


def _child(pointer: str, name: str) -> str:
    return f"{pointer}/{name.replace('~', '~0').replace('/', '~1')}"
