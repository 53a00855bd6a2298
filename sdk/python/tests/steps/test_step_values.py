"""A step's replay equals its first value, or the step raises NO_RESULT."""

import asyncio
import base64
import json
import socket
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from uuid import UUID, uuid4

import pydantic
import pytest
from harness import fails_with

import warifu


@dataclass
class Receipt:
    total: Decimal
    lines: tuple[int, ...]


class Card(Enum):
    VISA = "visa"


class Charge(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    total: Decimal = pydantic.Field(alias="Total")


class Masked(pydantic.BaseModel):
    number: str

    @pydantic.field_serializer("number")
    def mask(self, _):
        return "****"


TYPED = [
    ((1, "a"), tuple[int, str]),
    (Decimal("1.10"), Decimal),
    (datetime(2027, 1, 2, tzinfo=UTC), datetime),
    ({1: "a"}, dict[int, str]),
    ({1, 2}, set[int]),
    (b"\xff", bytes),
    (float("inf"), float),
    (Card.VISA, Card | None),
    ([Receipt(Decimal(1), (2,))], list[Receipt]),
    (Charge(Total=5), Charge),
    (Masked(number="4242"), Masked),
]


def attempts(event, *calls):
    """Runs each call in an attempt of its own, and returns its value or the kind of its StepError."""
    ends = []

    def handler(_):
        try:
            ends.append(calls[len(ends)]())
        except warifu.StepError as error:
            ends.append(error.kind)
        raise warifu.Retryable

    for _ in calls:
        with fails_with("RELEASED"):
            warifu.Client().do(event, handler)
    return ends


@pytest.mark.parametrize(("value", "kind"), [*TYPED, ("é\ud800", str), ({"a": [1.0, None]}, object)], ids=ascii)
def test_named_type_is_restored(warifu_fake, event, value, kind):
    def annotated() -> kind:
        return value

    ends = attempts(event, lambda: warifu.step("a", annotated), lambda: warifu.step("a", pytest.fail, returns=kind))
    assert [(type(end), end) for end in ends] == [(type(value), value)] * 2


@pytest.mark.parametrize(
    "value", [*(value for value, _ in TYPED), object(), {"at": (1,)}], ids=lambda value: type(value).__name__
)
def test_value_that_json_would_change_leaves_its_step_finished_without_a_result(warifu_fake, event, value):
    ends = attempts(event, lambda: warifu.step("a", lambda: value), lambda: warifu.step("a", lambda: pytest.fail("it ran")))
    assert ends == ["NO_RESULT"] * 2


def test_result_of_another_type_is_refused_until_the_type_is_corrected(warifu_fake, event):
    calls = [lambda kind=kind: warifu.step("a", iter([7]).__next__, returns=kind) for kind in (str, Receipt, int)]
    assert attempts(event, *calls) == ["NO_RESULT", "NO_RESULT", 7]


def test_unusable_function_is_refused_before_it_runs(warifu_fake, event):
    def connect() -> socket.socket:
        pytest.fail("it ran")

    calls = lambda: warifu.step("a", connect), lambda: warifu.step("a", asyncio.sleep)
    assert attempts(event, *calls) == ["INVALID"] * 2


def test_result_above_the_size_of_a_request_is_returned_once(warifu_fake, event):
    calls = [lambda: len(warifu.step("a", lambda: "x" * (2 << 20)))] * 2
    assert attempts(event, *calls) == [2 << 20, "NO_RESULT"]


def test_other_sdks_read_plain_json(client, proxy, event):
    client.do(event, lambda _: warifu.step("a", lambda: Receipt(Decimal("1.10"), (2,)), returns=Receipt) and None)
    (step,) = proxy.requests["Save"][0]["items"][0]["steps"]
    assert json.loads(base64.b64decode(step["result"])) == {"total": "1.10", "lines": [2]}
