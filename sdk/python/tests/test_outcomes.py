"""The effect of each handler outcome. Each test runs with both clients, on a real server and on the test double.

`never` is a handler that fails the test if it runs. A `held_event` has the HOLD policy: an expired lease puts it in
doubt, and it runs again only if a recovery lookup finds no effect.
"""

import asyncio
import pickle
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from decimal import Decimal
from types import SimpleNamespace
from uuid import uuid4

import pytest
from harness import fails_with, never, until, when_free

import warifu
from warifu import digest


@pytest.fixture(params=["server", "fake"])
def backend(request, server):
    if request.param == "server":
        return SimpleNamespace(state=server.state, expire=lambda event, hold: None)
    fake = request.getfixturevalue("warifu_fake")
    return SimpleNamespace(
        state=lambda event: fake.state(event.consumer, event.id), expire=lambda event, hold: fake.expire_leases(hold=hold)
    )


@pytest.fixture(params=["blocking", "asyncio"])
def do(request, backend, server, other):
    if request.param == "blocking":
        yield other.do
        return
    client = warifu.AsyncClient(server.url, api_key=server.key, timeout=30)

    def do(event, handler, **options):
        async def run(grant):
            return await asyncio.to_thread(handler, grant)

        return asyncio.run(client.do(event, run, **options))

    yield do
    asyncio.run(client.close())


def raising(error):
    def handler(_):
        raise error

    return handler


def crash(do, backend, event, hold):
    """Leaves an attempt with an unknown outcome, whose lease expires."""
    ran = []

    def handler(grant):
        ran.append(grant)
        raise OSError

    while not ran:  # on a busy machine, so short a lease can expire before the handler starts
        with pytest.raises((OSError, warifu.WarifuError)):
            do(event, handler, lease=1)
    backend.expire(event, hold)
    return ran[0]


@pytest.mark.parametrize("value", [{"receipt": "é", "lines": [1, 2.5]}, None, "", b"", b"\xff\0", 2**70])
def test_duplicate_gets_the_first_value(do, event, value):
    first, second = do(event, lambda _: value), do(event, never)
    assert (first.value, first.replayed) == (value, False)
    assert (second.value, second.replayed) == (value, True)


def test_rejection_is_replayed(do, event):
    for handler in raising(warifu.Reject({"code": "declined"})), never:
        with pytest.raises(warifu.RejectedError) as caught:
            do(event, handler)
        assert caught.value.value == {"code": "declined"}
        assert warifu.disposition(caught.value).action == "ACK"


def test_handler_without_effect_releases_its_event(do, event):
    with fails_with("RELEASED"):
        do(event, raising(warifu.Retryable()))
    assert do(event, lambda grant: grant.attempt).value == 2


def test_unknown_outcome_keeps_the_lease(do, event):
    with pytest.raises(OSError):
        do(event, raising(OSError()), lease=300)
    with fails_with("IN_PROGRESS"):
        do(event, never)


def test_expired_lease_is_granted_again_with_a_larger_fence(do, backend, event):
    first = crash(do, backend, event, hold=False)
    assert when_free(lambda: do(event, lambda grant: grant.fence)).value > first.fence


def test_expired_lease_is_in_doubt_under_hold(do, backend, held_event):
    crash(do, backend, held_event, hold=True)
    with fails_with("IN_DOUBT"):
        when_free(lambda: do(held_event, never))


@pytest.mark.parametrize("found", [warifu.Found("earlier"), None])
def test_recovery_runs_the_handler_only_if_the_lookup_finds_nothing(do, backend, held_event, found):
    crash(do, backend, held_event, hold=True)
    recovery = warifu.Recovery(0, lambda event: found if event == held_event else never())
    result = when_free(lambda: do(held_event, never if found else lambda _: "now", recovery=recovery))
    assert (result.value, result.replayed) == (("earlier", True) if found else ("now", False))
    assert do(held_event, never).value == result.value


@pytest.mark.parametrize("lookup", [raising(warifu.Retryable()), lambda _: False, lambda _: "receipt"])
def test_lookup_without_a_clear_answer_leaves_the_event_in_doubt(do, backend, held_event, lookup):
    crash(do, backend, held_event, hold=True)
    with fails_with("IN_DOUBT"):
        when_free(lambda: do(held_event, never, recovery=warifu.Recovery(0, lookup)))


def test_other_content_is_a_mismatch(do, event):
    do(replace(event, digests=[digest.raw(b"a")]), lambda _: 1)
    assert do(replace(event, digests=[digest.raw(b"a")]), never).replayed
    for digests in [digest.raw(b"b")], []:
        with fails_with("MISMATCH"):
            do(replace(event, digests=digests), never)


@pytest.mark.parametrize("inner_end", [warifu.Reject(), warifu.Retryable()])
def test_outcome_of_a_nested_call_does_not_end_the_outer_event(do, backend, event, inner_end):
    # The nested event's rejection or release proves nothing about the outer handler's effect.
    with fails_with("HANDLER_FAILED") as caught:
        do(event, lambda _: do(replace(event, id=str(uuid4())), raising(inner_end)))
    assert warifu.disposition(caught.value).action == "NACK"
    assert backend.state(event) == "IN_PROGRESS"


def test_value_that_cannot_be_stored_still_completes_the_event(do, event):
    assert do(event, lambda _: range(1)).value == range(1)
    duplicate = do(event, never)
    with fails_with("NO_RESULT") as caught:
        _ = duplicate.value
    assert warifu.disposition(caught.value).action == "ACK"


def test_codec_stores_other_types(do, event):
    codec = warifu.Codec(str, lambda body: Decimal(body.decode()))
    do(event, lambda _: Decimal("19.90"), codec=codec)
    assert repr(do(event, never, codec=codec).value) == "Decimal('19.90')"


def steps(_):
    yield


@pytest.mark.parametrize("handler", [steps, contextmanager(steps)])
def test_handler_that_returns_unfinished_work_completes_nothing(do, backend, event, handler):
    with pytest.raises(TypeError):
        do(event, handler)
    assert backend.state(event) == "IN_PROGRESS"


def test_async_client_completes_the_event_of_a_plain_function(server, event):
    async def deliver():
        async with warifu.AsyncClient(server.url, api_key=server.key) as client:
            return await client.do(event, lambda _: 1)

    assert (asyncio.run(deliver()).value, server.state(event)) == (1, "COMPLETED")


def test_decorator_takes_the_id_from_any_form_of_call(backend, other, event):
    runs = []

    @other.once("orders", event_id="order_id", digests=lambda amount, order_id: [digest.raw(str(amount).encode())])
    def charge(amount, order_id):
        runs.append(warifu.current_grant().event.id)
        return amount

    assert [charge(5, event.id), charge(order_id=event.id, amount=5)] == [5, 5]
    with fails_with("MISMATCH"):
        charge(6, event.id)
    assert runs == [event.id]
    pytest.raises(LookupError, warifu.current_grant)


def test_decorator_accepts_annotations_that_are_not_yet_defined(backend, server, event):
    with warifu.Client(server.url, api_key=server.key, timeout=30) as client:

        @client.once("orders", event_id="order_id")
        def charge(order_id: OrderId) -> str:
            return "paid"

        class OrderId(str): ...

        assert charge(OrderId(event.id)) == "paid"


def test_async_decorator_replays(backend, server, event):
    client, runs = warifu.AsyncClient(server.url, api_key=server.key, timeout=30), []

    @client.once("orders", event_id=lambda order: order["id"])
    async def charge(order):
        runs.append(warifu.current_grant().fence)
        return "paid"

    async def deliver_twice():
        async with client:
            return [await charge({"id": event.id}) for _ in range(2)]

    assert asyncio.run(deliver_twice()) == ["paid", "paid"]
    assert len(runs) == 1


@pytest.mark.parametrize("order_id", [None, True, 1.5, object(), "", "a\0", "\ud800", "x" * 513])
def test_unusable_id_is_refused_before_any_request(order_id):
    with fails_with("INVALID"):
        warifu.Client().once("orders", event_id="order_id")(lambda order_id: never())(order_id)


def test_invalid_declarations_are_refused():
    async def charge(order_id): ...

    pytest.raises(TypeError, warifu.Client().once("orders", event_id="order_id"), charge)
    pytest.raises(TypeError, warifu.AsyncClient().once("orders", event_id="order"), charge)
    for fields in (
        {"consumer": "a b"},
        {"time": datetime.fromisoformat("2027-01-01")},
        {"digests": digest.raw(b"")},
        {"digests": [digest.raw(b"")] * 2},
    ):
        with fails_with("INVALID"):
            warifu.Event(**{"consumer": "orders", "id": "1"} | fields)


def test_misspelled_option_is_refused(do, event):
    pytest.raises(TypeError, do, event, never, leese=5)


@pytest.mark.parametrize(
    "error", [warifu.WarifuError("MISMATCH", "m"), warifu.RejectedError([1]), digest.DigestError("UTF8", "/a")]
)
def test_error_crosses_a_process_boundary(error):
    for copy in pickle.loads(pickle.dumps(error)), type(error)(*error.args):
        assert (type(copy), vars(copy)) == (type(error), vars(error))


def test_fake_needs_no_settings_and_simulates_an_outage(warifu_fake, event):
    client = warifu.Client()
    warifu_fake.available = False
    with fails_with("UNAVAILABLE"):
        client.do(event, never)
    warifu_fake.available = True
    assert until(lambda: client.do(event, lambda _: 1)).value == 1


@pytest.mark.parametrize("part", [None, True, 1.5, object()])
def test_composite_key_refuses_a_part_whose_text_is_not_an_id(part):
    with fails_with("INVALID"):
        warifu.composite_key("shop", part)


def test_composite_key_takes_an_int_or_a_uuid_as_its_text():
    order = uuid4()
    assert warifu.composite_key(7, order) == warifu.composite_key("7", str(order))
