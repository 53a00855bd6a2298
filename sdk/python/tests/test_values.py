"""What a duplicate gets for each kind of value and return annotation."""

import asyncio
import json
import math
import subprocess
import sys
from collections import OrderedDict, defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import InitVar, dataclass, field
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from ipaddress import IPv4Address
from numbers import Number
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple, NewType, NotRequired, Protocol, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import psycopg
import pydantic
import pytest
from harness import ENV, TIMEOUT, fails_with, never
from sqlalchemy import orm

import warifu
from warifu.inbox import Inbox

if TYPE_CHECKING:
    from decimal import Decimal as Money

PRICE, NOON = Decimal("19.90"), datetime(2027, 1, 8, 12, 0, 0, 1, UTC)
Cents = NewType("Cents", int)
type Tree = Paid | list[Tree]
type Pair[T] = tuple[T, T]


class Status(Enum):
    OPEN = 1


class Currency(StrEnum):
    EUR = "EUR"


@dataclass(frozen=True)
class Paid:
    total: Decimal


@dataclass(frozen=True)
class Refunded:
    total: Decimal


@dataclass(frozen=True)
class PaidLate(Paid):
    days: int


@dataclass
class Page[T]:
    items: list[T]
    next: "Page[T] | None" = None  # noqa: UP037


@dataclass
class Taxed:
    total: int
    serial: UUID = field(init=False, default_factory=uuid4)

    def __post_init__(self):
        self.total *= 2


@dataclass
class Seeded:
    seed: InitVar[int]


class Row(TypedDict):
    paid: Paid
    at: NotRequired[datetime]


class Point(NamedTuple):
    x: Decimal
    y: int = 0


class Sized(Protocol):
    def __len__(self): ...


class Opaque: ...


class Invoice(pydantic.BaseModel, strict=True, extra="allow"):
    total: Decimal = pydantic.Field(validation_alias="sum", serialization_alias="Total")
    status: Status = Status.OPEN
    link: pydantic.HttpUrl | None = None
    details: dict[str, Any] = {}
    paid: Paid | None = None
    note: str = pydantic.Field("", exclude=True)

    @pydantic.computed_field
    def double(self) -> Decimal:
        return 2 * self.total


class Reminder(Invoice):
    days: int


class Login(pydantic.BaseModel):
    passwords: list[pydantic.SecretStr]


class Hidden(pydantic.BaseModel):
    cost: int = pydantic.Field(exclude=True)


class Arbitrary(pydantic.BaseModel, arbitrary_types_allowed=True):
    value: Opaque


class Span(pydantic.BaseModel, arbitrary_types_allowed=True):
    value: Annotated[
        range,
        pydantic.BeforeValidator(lambda stop: range(stop) if isinstance(stop, int) else stop),
        pydantic.PlainSerializer(lambda span: span.stop, when_used="json"),
    ]


class Patch(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    note: str | None = None
    parts: list[Patch] = []


class Charge(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(lambda euros: 100 * euros)]
    fee: Annotated[Decimal, pydantic.PlainSerializer(lambda fee: f"${fee:.1f}")] = PRICE
    at: Annotated[pydantic.AwareDatetime, pydantic.PlainSerializer(lambda at: at.replace(microsecond=0))] = NOON


class Listing[T](pydantic.BaseModel):
    items: list[T]


class Session(pydantic.BaseModel):
    _token: UUID = pydantic.PrivateAttr(default_factory=uuid4)


@dataclass
class Ticket:
    def __post_init__(self):
        self.token = uuid4()


class Table(orm.MappedAsDataclass, orm.DeclarativeBase): ...


class Account(Table):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


def decorated(client, annotation, value, **options):
    def function(event_id) -> annotation:
        return value() if callable(value) else value

    return client.once("orders", event_id="event_id", **options)(function)


SCALARS = [PRICE, NOON, date(2027, 1, 8), time(1, 2), timedelta(days=-3, microseconds=1), UUID(int=7), b"\xff"]
UNTYPED = {"all": SCALARS, "text": "19.90", 1: (2, {3}), (PRICE, None): frozenset([4]), "nan": [math.nan, -math.inf]}
INVOICE = Invoice(sum=PRICE, link="https://example.com/a", details={"fee": PRICE}, paid=Paid(PRICE), more=NOON)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        *[(type(value), value) for value in [*SCALARS, Paid(PRICE), Status.OPEN, Point(PRICE), Taxed(1), INVOICE]],
        *[(annotation, UNTYPED) for annotation in (dict, Any, object, Sized, Number)],
        *[(annotation, {"total": PRICE}) for annotation in (dict[str, Decimal], dict[str, Any], Mapping[str, object])],
        *[(Decimal | str | None, value) for value in (PRICE, "19.90", None, Decimal("sNaN"))],
        *[(Paid | Refunded, value) for value in (Paid(PRICE), Refunded(PRICE), PaidLate(PRICE, 3))],
        *[(str | Currency, value) for value in ("EUR", Currency.EUR)],
        (dict[Status, set[Paid]], {Status.OPEN: {Paid(PRICE), Paid(-PRICE)}}),
        (tuple[Paid, ...], (Paid(PRICE),)),
        (Sequence[Paid], (Paid(PRICE),)),
        (Pair[Paid], (Paid(PRICE), Paid(PRICE))),
        (Tree, [[Paid(PRICE)], []]),
        (Page[Paid], Page([Paid(PRICE)], Page([Paid(PRICE)]))),
        (Row, {"paid": Paid(PRICE), "more": NOON}),
        (Annotated[list["Paid"], "note"], [Paid(PRICE)]),
        (Literal[Status.OPEN, "none"], Status.OPEN),
        (Cents, 5),
        (OrderedDict[str, Paid], OrderedDict(a=Paid(PRICE))),
        (list[Invoice], [Reminder(sum=PRICE, days=3)]),
        (IPv4Address, IPv4Address("127.0.0.1")),
        (Path, Path("receipts/1.pdf")),
        (pydantic.JsonValue, {"a": [1, None]}),
        (Span, Span(value=3)),
        (Charge, Charge(cents=5)),
        (Listing[Charge], Listing(items=[Charge(cents=5)])),
        (Listing[Charge], Listing[Charge](items=[Charge(cents=5)])),
        (pydantic.RootModel[list[Charge]], pydantic.RootModel[list[Charge]]([Charge(cents=5)])),
        (dict, {"link": INVOICE.link}),
        *[(timedelta, value) for value in (timedelta(days=99999, microseconds=1), timedelta.max, timedelta.min)],
        (list[dict], [{"total": PRICE}] * 5000),
        (list[Decimal | int | None], Random(1).choices([1, PRICE, None], k=40_000)),  # too many tags, but it needs none
        # These values do not match their annotations.
        (Decimal, "19.90"),
        (Paid, {"total": PRICE}),
        (Invoice, None),
        (str, [PRICE]),
    ],
    ids=lambda part: repr(part)[:30],
)
def test_duplicate_gets_the_same_value_and_types(other, event, annotation, value):
    assert decorated(other, annotation, value)(event.id) is value
    replay = decorated(other, annotation, never)(event.id)
    assert type(replay) is type(value)
    assert repr(replay) == repr(value) or (annotation == dict[Status, set[Paid]] and replay == value)  # a set has no order


@pytest.mark.parametrize("value", [{"total": PRICE}, (1, 2), {1: 2}, Currency.EUR, Point(PRICE), defaultdict(int, a=1)])
def test_duplicate_gets_an_equal_value_without_an_annotation(other, event, value):
    other.do(event, lambda _: value)
    assert other.do(event, never).value == value


@pytest.mark.parametrize(("month", "day", "fold"), [(10, 25, 0), (10, 25, 1), (3, 29, 0)])
def test_time_in_a_repeated_or_skipped_hour_keeps_its_zone(other, event, month, day, fold):
    first = other.do(event, lambda _: datetime(2026, month, day, 2, 30, fold=fold, tzinfo=ZoneInfo("Europe/Berlin"))).value
    replay = other.do(event, never).value
    assert (replay, replay.isoformat()) == (first, first.isoformat())


def test_model_keeps_which_fields_were_set(other, event):
    function = decorated(other, Patch, Patch(parts=[Patch(note=None), Patch()]))
    first, replay = function(event.id), function(event.id)
    assert (replay, replay.model_dump(exclude_unset=True)) == (first, {"parts": [{"note": None}, {}]})


def test_dataclass_keeps_an_attribute_that_is_no_field(other, event):
    function = decorated(other, Ticket, Ticket)
    assert function(event.id).token == function(event.id).token


@pytest.mark.parametrize(
    ("annotation", "value", "names"),
    [
        (list[Invoice], [Invoice(sum=PRICE, note="private")], ["value[0].note"]),
        (Session, Session(), ["value._token"]),
        (dict, {"paid": Paid(PRICE)}, ["value['paid']", "Paid"]),
        (str, Opaque(), ["Opaque"]),
        (Account, Account(1), ["Account", "SQLAlchemy"]),
        (Login, Login(passwords=["private"]), ["secret"]),
    ],
)
def test_log_names_what_cannot_be_stored(other, event, caplog, annotation, value, names):
    def handler(_) -> annotation:
        return value

    other.do(event, handler)
    (message,) = caplog.messages
    assert all(name in message for name in names)
    assert "annotate" not in message and "private" not in message


def test_rejection_keeps_its_types(other, event):
    def reject():
        raise warifu.Reject({"limit": PRICE})

    for handler in reject, never:
        assert pytest.raises(warifu.RejectedError, decorated(other, Paid, handler), event.id).value.value == {"limit": PRICE}


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Any, Paid(PRICE)),
        (dict[str, Any], {"status": Status.OPEN}),
        (Paid, Refunded(PRICE)),
        (str, Opaque()),
        (Invoice, Invoice(sum=PRICE, note="excluded")),
        (Invoice, Invoice(sum=PRICE, details={"key": pydantic.SecretStr("secret")})),
        (dict, {1: "number", "1": "text"}),
        (list, Random(1).choices([1, PRICE, date.min, ()], k=40_000)),  # its types exceed the limit for metadata
    ],
    ids=lambda part: repr(part)[:30],
)
def test_value_that_would_change_completes_the_event_without_a_result(other, event, annotation, value):
    assert decorated(other, annotation, value)(event.id) is value
    with fails_with("NO_RESULT"):
        decorated(other, annotation, never)(event.id)
    assert other.do(event, never).stored.body == b""


@pytest.mark.parametrize("client", [warifu.Client, warifu.AsyncClient])
@pytest.mark.parametrize(
    "annotation",
    [Opaque, list[Opaque] | None, Page[Opaque], "Opaque", Callable[[], int], Iterator[int], type[Paid], Seeded]
    + [pydantic.SecretStr, pydantic.Secret[int], Login, Hidden, Arbitrary],
)
def test_type_that_cannot_be_stored_is_refused_at_definition_unless_it_has_a_codec(client, annotation):
    pytest.raises(TypeError, decorated, client(), annotation, never)
    decorated(client(), annotation, never, codec=warifu.Codec(str, str))


def test_codec_wins_over_the_annotation(other, event):
    function = decorated(other, Paid, Paid(PRICE), codec=warifu.Codec(lambda _: "1", json.loads))
    assert [function(event.id), function(event.id)] == [Paid(PRICE), 1]


def test_annotation_may_be_defined_later_or_only_for_type_checkers(other, event):
    @other.once("orders", event_id="order_id")
    def charge(order_id) -> tuple[Later | None, Money]:
        return Later(), PRICE

    @dataclass
    class Later: ...

    assert charge(event.id) == charge(event.id) == (Later(), PRICE)


def test_async_decorator_replays_the_annotated_type(server, event):
    client = warifu.AsyncClient(server.url, api_key=server.key, timeout=30)

    @client.once("orders", event_id="order_id")
    async def charge(order_id) -> Invoice:
        return INVOICE

    async def deliver():
        async with client:
            return [await call(event.id) for call in (charge, charge, decorated(client, Awaitable[Invoice], never))]

    assert asyncio.run(deliver()) == [INVOICE] * 3


def test_do_and_the_inbox_use_the_annotation_of_their_handler(other, event, database_url):
    def charge(*_) -> Paid:
        return Paid(PRICE)

    def create(*_) -> Opaque:  # allowed, because a caller of `do` need not read the value
        never()

    assert [other.do(event, charge).value for _ in range(2)] == [Paid(PRICE)] * 2
    assert other.do(event, create).replayed
    with psycopg.connect(database_url) as db:
        assert [Inbox(redelivery_window=60).apply(db, event, charge).value for _ in range(2)] == [Paid(PRICE)] * 2


def test_handlers_with_the_same_code_keep_their_own_annotations(other):
    for kind in Paid, Refunded:

        def handler(_, kind=kind) -> kind:
            return kind(PRICE)

        event = warifu.Event("orders", str(uuid4()))
        assert [other.do(event, handler).value for _ in range(2)] == [kind(PRICE)] * 2


def test_storing_does_not_use_up_the_first_value(other, event):
    invoice = Invoice(sum=PRICE, details={"lines": iter([1])})
    assert list(decorated(other, Invoice, invoice)(event.id).details["lines"]) == [1]


def test_body_is_plain_json_and_only_other_types_add_metadata(warifu_fake):
    def stored(annotation, value):
        event = warifu.Event("orders", str(uuid4()))
        decorated(warifu.Client(), annotation, value)(event.id)
        return warifu.Client().do(event, never).stored

    assert stored(dict[str, list[int]], {"a": [1]}) == warifu.Stored("SUCCEEDED", b'{"a":[1]}', "application/json")
    typed = stored(Row, {"paid": Paid(PRICE), "at": NOON})
    assert typed.content_type == "application/json"
    assert json.loads(typed.body) == {"paid": {"total": "19.90"}, "at": "2027-01-08T12:00:00.000001+00:00"}


@pytest.mark.parametrize(
    ("annotation", "body", "value"),
    [
        (tuple[int, Currency], '[1,"EUR"]', (1, Currency.EUR)),
        (dict[int, Point], '{"1":[19.9,2]}', {1: Point(Decimal("19.9"), 2)}),
        (Row, '{"paid":{"total":"19.90","new":1},"at":"2027-01-08T12:00:00.000001Z"}', {"paid": Paid(PRICE), "at": NOON}),
        (Invoice, '{"sum":"19.90"}', Invoice(sum=PRICE)),
        (Paid, "null", None),
        (dict[str, int], '{"a":"1"}', {"a": "1"}),
    ],
)
def test_plain_json_of_another_sdk_or_an_earlier_release_replays(other, event, annotation, body, value):
    other.do(event, lambda _: body, codec=warifu.Codec(str, str))
    assert repr(decorated(other, annotation, never)(event.id)) == repr(value)


@pytest.mark.parametrize("annotation", [PaidLate, Paid | Page[int] | PaidLate | Invoice])
def test_result_that_no_longer_fits_its_annotation_is_not_replayed(other, event, annotation):
    decorated(other, Refunded, Refunded(PRICE))(event.id)
    with fails_with("NO_RESULT"):
        decorated(other, annotation, never)(event.id)


WITHOUT_PYDANTIC = """
from __future__ import annotations
import sys
sys.modules["pydantic"] = None
import dataclasses, decimal, ipaddress, warifu

@dataclasses.dataclass
class Bill:
    total: decimal.Decimal

once = warifu.Client(timeout=30).once("orders", event_id="order_id")

@once
def bill(order_id) -> Bill:
    return Bill(decimal.Decimal("0.10"))

print(bill(sys.argv[1]), bill(sys.argv[2]), bill(sys.argv[2]))
try:
    @once
    def address(order_id) -> ipaddress.IPv4Address: ...
except TypeError:
    print("refused")
"""


def test_workers_with_and_without_pydantic_share_results(server, other):
    ours, theirs = str(uuid4()), str(uuid4())
    decorated(other, Invoice, INVOICE)(ours)
    env = ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}
    output = subprocess.check_output([sys.executable, "-c", WITHOUT_PYDANTIC, ours, theirs], env=env, text=True, timeout=TIMEOUT)
    assert output.split() == ["Bill(total=Decimal('19.90'))", *["Bill(total=Decimal('0.10'))"] * 2, "refused"]
    assert decorated(other, Invoice, never)(theirs) == Invoice(sum=Decimal("0.10"))
