"""Converts a step's value to JSON and back. A step's result has no metadata, so only its declared type restores it."""

import json
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache

from warifu._annotations import Builder, Scope
from warifu._codec import JSON, TypedCodec, handler_codec
from warifu._errors import StepError
from warifu._step_report import RESULT_BYTES_MAX, StepReport
from warifu._tagged import flatten, is_json, without_classes
from warifu._values import check_same, tree_of

_dumps = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


def builder_for(function: Callable[..., object], returns: object) -> Builder:
    """`returns` is a type, or `...` for the function's return annotation. Raises TypeError if it cannot be stored."""
    if returns is not ...:
        with suppress(TypeError):  # the metadata of an Annotated need not be hashable
            return _cached_builder(returns)
        return Scope(function).builder(returns)
    codec = handler_codec(function)
    typed = codec if isinstance(codec, TypedCodec) else JSON
    if typed.refusal:
        raise TypeError(typed.refusal)
    return typed.build


@lru_cache(maxsize=1024)
def _cached_builder(returns: object) -> Builder:
    if isinstance(returns, str):
        raise TypeError("a name in a string depends on the function")
    return Scope(returns).builder(returns)


def finished(name: str, value: object, build: Builder) -> tuple[StepReport, object, StepError | None]:
    """Returns the report of a step's value, and what its caller gets: the value as a replay gives it, or an error."""
    try:
        body, replay = _round_trip(value, build)
    except Exception as cause:
        error = _no_result(name, f"its value would not survive a replay as JSON: {cause}; name its type with returns=")
        error.__cause__ = cause
        with suppress(Exception):  # plain JSON is the truth, which a corrected annotation can read
            if is_json(value):
                return StepReport(name, "FINISHED", result=_to_json(value)).within(RESULT_BYTES_MAX), None, error
        return StepReport(name, "FINISHED").without_result(), None, error
    return StepReport(name, "FINISHED", result=body).within(RESULT_BYTES_MAX), replay, None


def looked_up(name: str, value: object) -> StepReport:
    """Returns the report of the value that a lookup has found. The step's type will read it."""
    return StepReport(name, "FINISHED", result=_to_json(value))


def replayed(step: StepReport, build: Builder) -> object:
    if step.omitted:
        raise _no_result(step.name, f"its result was not stored: {step.omitted}")
    try:
        return build(json.loads(step.result))
    except Exception as cause:
        raise _no_result(step.name, "its result does not fit its type") from cause


def _round_trip(value: object, build: Builder) -> tuple[bytes, object]:
    if build is without_classes and is_json(value):
        return _to_json(value), value
    with suppress(Exception):  # a model's serializer may mask a field, which its field values keep
        return _checked(value, _to_json(value), build)
    return _checked(value, _to_json(value, by_fields=True), build)


def _checked(value: object, body: bytes, build: Builder) -> tuple[bytes, object]:
    replay = build(json.loads(body))
    check_same(value, replay, fields_set=False)
    return body, replay


def _to_json(value: object, *, by_fields: bool = False) -> bytes:
    plain = value if is_json(value) else flatten(tree_of(value, by_fields=by_fields), [])
    return _dumps(plain).encode(errors="backslashreplace")  # a lone surrogate becomes its JSON escape


def _no_result(name: str, why: str) -> StepError:
    return StepError("NO_RESULT", f"step {name!r} has finished, but {why}", name)
