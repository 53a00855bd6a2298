"""Converts a handler's value to a stored body and back, with the application's codec or by the return annotation."""

import base64
import inspect
import json
import zlib
from annotationlib import Format
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from types import FunctionType

from warifu._annotations import Builder, Scope
from warifu._tagged import flatten, is_json, restore, without_classes
from warifu._values import check_same, tree_of

# Keys of a result's metadata.
_TAGS = "warifu-python-types"
_UNANNOTATED = "warifu-python-unannotated"  # the value did not match the annotation, so its replay ignores that
_TAGS_MAX = 4000  # the server takes 4 KiB of metadata
_HANDLERS_MAX = 1024

_dumps = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode


@dataclass(frozen=True)
class Codec:
    """Converts a handler's value to JSON and back. It replaces the conversion by the return annotation."""

    encode: Callable[..., bytes | str]
    decode: Callable[[bytes], object]


@dataclass(frozen=True)
class TypedCodec(Codec):
    """Plain JSON, with the types that JSON lacks in the result's metadata."""

    encode: Callable[..., bytes | str] = _dumps
    decode: Callable[[bytes], object] = json.loads
    build: Builder = without_classes
    refusal: str = ""  # why the annotation is not used


JSON = TypedCodec()  # for a value without an annotation
_by_handler: dict[tuple[int, ...], tuple[Codec, object]] = {}


type AnnotationReader = Callable[[inspect.Signature, object], object]
"""Finds the annotation of the value, given a function's signature and definition."""


def _return_annotation(signature: inspect.Signature, _: object) -> object:
    return signature.return_annotation


def function_codec(function: Callable[..., object], read: AnnotationReader = _return_annotation) -> Codec:
    """Returns the codec for a function's annotation. Raises TypeError if that type cannot be stored."""
    annotation = read(inspect.signature(function, annotation_format=Format.FORWARDREF), _definition_of(function))
    if annotation is inspect.Signature.empty:
        return JSON
    try:
        return TypedCodec(build=Scope(_definition_of(function)).builder(annotation))
    except TypeError as cause:
        raise TypeError(f"a result of {function!r} cannot be stored: {cause}; return another type, or pass codec=") from cause


def handler_codec(handler: Callable[..., object], read: AnnotationReader = _return_annotation) -> Codec:
    """Like `function_codec`, for each event. It refuses no type, because the caller need not read the value."""
    function = _definition_of(handler)
    if not isinstance(function, FunctionType) or function.__name__ == "<lambda>":
        return JSON
    # A nested function is a new object for each event. Its annotation is the same unless it uses a local variable.
    sources = [read, function.__code__, *_annotation_variables(function)]
    key = tuple(map(id, sources))
    if known := _by_handler.get(key):
        return known[0]
    try:
        codec = function_codec(function, read)
    except Exception as error:
        codec = TypedCodec(refusal=str(error.__cause__ or error))
    if len(_by_handler) >= _HANDLERS_MAX:
        _by_handler.clear()
    _by_handler[key] = codec, sources  # while the sources live, no other object has their IDs
    return codec


def _annotation_variables(function: FunctionType) -> list[object]:
    found = []
    for cell in getattr(function.__annotate__, "__closure__", None) or ():
        with suppress(ValueError):  # the variable is not yet assigned
            found.append(cell.cell_contents)
    return found


def _definition_of(function: Callable[..., object]) -> object:
    """Returns the function whose annotations a wrapper, a partial or a method has."""
    while isinstance(function := inspect.unwrap(function), partial):
        function = function.func
    return getattr(function, "__func__", function)


def encode(value: object, codec: Codec) -> tuple[bytes, dict[str, str]]:
    """Returns the body and its metadata. Without the application's codec, it raises if a replay would differ."""
    if not isinstance(codec, TypedCodec):
        body = codec.encode(value)
        return body.encode() if isinstance(body, str) else body, {}
    if is_json(value):
        body = _dumps(value).encode()
        return body, {} if codec.build is without_classes or decode(body, {}, codec) == value else {_UNANNOTATED: "true"}
    try:
        return _encode_typed(value, codec, by_fields=True)
    except Exception as error:
        with suppress(Exception):  # only a model's own serializer and validator may know a field's type
            return _encode_typed(value, codec, by_fields=False)
        raise ValueError(codec.refusal or str(error)) from error


def _encode_typed(value: object, codec: TypedCodec, *, by_fields: bool) -> tuple[bytes, dict[str, str]]:
    tags: list[str] = []
    body = _dumps(flatten(tree_of(value, by_fields=by_fields), tags)).encode()
    packed = base64.b64encode(zlib.compress(_dumps(tags).encode())).decode()
    tagged = {_TAGS: packed} if len(packed) <= _TAGS_MAX else {}  # the annotation alone may be enough
    try:
        check_same(value, decode(body, tagged, codec))
    except Exception:
        with suppress(Exception):
            check_same(value, decode(body, unannotated := tagged | {_UNANNOTATED: "true"}, codec))
            return body, unannotated
        raise
    return body, tagged


def decode(body: bytes, metadata: Mapping[str, str], codec: Codec) -> object:
    if not isinstance(codec, TypedCodec):
        return codec.decode(body)
    build = without_classes if _UNANNOTATED in metadata else codec.build
    plain = json.loads(body)
    if _TAGS in metadata:
        return build(restore(plain, iter(json.loads(zlib.decompress(base64.b64decode(metadata[_TAGS]))))))
    if build is not without_classes:
        with suppress(Exception):  # if it does not fit, this JSON is still the value that the first caller got
            return build(plain)
    return plain
