"""The rules of `do_batch`. The `do_batch` fixture runs a test with both clients, through the fault proxy."""

import asyncio
import json
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import partial
from types import SimpleNamespace

import pytest
from harness import ALL, TIMEOUT, Script, batch, never, summary, until

import warifu
from warifu import GrantedItem, Reject, Retryable, WarifuError, _backlog, _batch_delivery, _calls, _lease
from warifu._batch import item_codec
from warifu._batch_delivery import waves
from warifu._codec import decode


@pytest.fixture
def events(event):
    return lambda text, consumer="orders": batch(text, event.id, consumer)


@pytest.fixture
def async_client(server, proxy):
    client = warifu.AsyncClient(proxy.url, api_key=server.key, timeout=30)
    yield client
    asyncio.run(client.close())


@pytest.fixture(params=["blocking", "asyncio"])
def do_batch(request, server, proxy, async_client):
    def do_async(events, handler, **options):
        return asyncio.run(async_client.do_batch(events, partial(asyncio.to_thread, handler), **options))

    with warifu.Client(proxy.url, api_key=server.key, timeout=30) as client:
        yield client.do_batch if request.param == "blocking" else do_async


def states(server, events):
    return " ".join(map(server.state, events))


def sizes(proxy, method):
    return [len(request["items"]) for request in proxy.requests[method]]


RULES = [
    ("", {}, "", ""),
    ("a b c", {}, "ran ran ran", "abc"),
    (
        "a b c d e",
        {"b": Reject(), "c": Retryable(), "d": KeyError(), "e": None},
        "ran REJECTED RELEASED KeyError UNREPORTED",
        "abcde",
    ),
    ("a b", {"a": warifu.RejectedError(), "b": WarifuError("MISMATCH")}, "HANDLER_FAILED HANDLER_FAILED", "ab"),
    # The handler itself fails.
    ("a b c d", {"raises": {"c": Retryable()}}, "ran ran RELEASED ran", "abcd ab cd c d"),
    ("a b c d", {"raises": {"a": Reject()}}, "REJECTED ran ran ran", "abcd ab a b cd"),
    ("a b c", {"raises": {"a": KeyError()}}, "KeyError KeyError KeyError", "abc"),
    ("a b", {"raises": {"a": ExceptionGroup("tasks", [Retryable()])}}, "ExceptionGroup ExceptionGroup", "ab"),
    ("a b", {"raises": {"a": WarifuError("UNAVAILABLE")}}, "HANDLER_FAILED HANDLER_FAILED", "ab"),
    # The same event twice.
    ("a a a=other", {}, "ran replayed MISMATCH", "a"),
    ("a a a=other", {"a": Retryable()}, "RELEASED RELEASED RELEASED", "a"),
    ("a a a=other", {"a": Reject()}, "REJECTED REJECTED MISMATCH", "a"),
    # Order.
    ("a/k b/k c/j d e/k", {}, "ran ran ran ran ran", "acd b e"),
    ("a/k b/k c/j d/j e/k", {"a": Retryable()}, "RELEASED BLOCKED ran ran BLOCKED", "ac d"),
    ("a/k a/k=other b/k", {"a": Reject()}, "REJECTED MISMATCH ran", "a b"),
    ("a a/k b/k", {"a": None}, "UNREPORTED UNREPORTED BLOCKED", "a"),
    ("a/k b/k b", {"a": KeyError()}, "KeyError BLOCKED BLOCKED", "a"),
]


@pytest.mark.parametrize(("text", "script", "ends", "runs"), RULES)
def test_runs_and_ends(do_batch, events, text, script, ends, runs):
    handler = Script(**script)
    assert (summary(do_batch(events(text), handler)), " ".join(handler.runs)) == (ends, runs)


@pytest.mark.parametrize(("text", "script", "ends", "runs"), RULES)
def test_double_has_the_same_rules(warifu_fake, events, text, script, ends, runs):
    handler = Script(**script)
    assert (summary(warifu.Client().do_batch(events(text), handler)), " ".join(handler.runs)) == (ends, runs)


def test_server_learns_each_end(do_batch, events, server):
    given = events("a/k b c d e/j f/j")
    entries = do_batch(given, Script(b=Reject("sold out"), c=Retryable(), d=KeyError(), e=None))
    assert [warifu.disposition(entry).action for entry in entries] == ["ACK"] * 2 + ["NACK"] * 4
    assert states(server, given[:5]) == "COMPLETED COMPLETED RELEASED IN_PROGRESS IN_PROGRESS"
    again = do_batch(given, Script())
    assert summary(again) == "replayed REJECTED ran IN_PROGRESS IN_PROGRESS BLOCKED"
    assert (again[0].value, type(again[1]), again[1].value) == ("a", warifu.RejectedError, "sold out")


def test_split_keeps_reports_and_grants_and_blames_only_an_event_that_ran_alone(do_batch, events):
    seen = []

    def handler(items):
        seen.append([(item.index, item.grant.attempt) for item in items])
        items[0].complete()
        items[0].fail(KeyError())
        raise Reject

    assert summary(do_batch(events("a b"), handler)) == "ran ran"
    assert seen == [[(0, 1), (1, 1)], [(1, 1)]]


def test_completion_is_stored_although_the_handler_then_fails(do_batch, events, server):
    kept, given = [], events("a b")

    def handler(items):
        kept.extend(items)
        items[0].complete()
        raise KeyError

    entries = do_batch(given, handler)
    kept[1].complete()
    assert (summary(entries), states(server, given)) == ("ran KeyError", "COMPLETED IN_PROGRESS")


def test_returned_value_acknowledges_nothing(do_batch, events):
    assert summary(do_batch(events("a b"), lambda items: ["done"] * len(items))) == "UNREPORTED UNREPORTED"
    assert summary(do_batch(events("c d"), lambda items: (item.complete() for item in items))) == "TypeError TypeError"


def test_handler_has_no_steps_even_inside_another_handler(other, event, events, server):
    given = events("a")
    result = other.do(event, lambda _: summary(other.do_batch(given, lambda _: warifu.step("charge", never))))
    assert (result.value, states(server, given)) == ("HANDLER_FAILED", "IN_PROGRESS")


def test_claims_and_completions_leave_in_full_requests(do_batch, events, proxy, monkeypatch):
    monkeypatch.setattr(_backlog, "_TAKEOVER_DELAY", TIMEOUT)  # a slow server would get some completions twice
    script = Script()
    entries = do_batch(events(" ".join(f"e{n}/k{n}" for n in range(600))), script)
    assert (set(summary(entries).split()), len(script.runs)) == ({"ran"}, 1)
    assert [sorted(sizes(proxy, method)) for method in ("BatchClaim", "BatchComplete")] == [[100, 500]] * 2
    assert "k1" not in json.dumps(proxy.requests)


def test_order_key_is_no_part_of_the_event(event):
    assert replace(event, order_key="k") == event
    assert pytest.raises(WarifuError, replace, event, order_key=1).value.kind == "INVALID"


def test_run_has_at_most_10000_events():
    planned = waves([warifu.Event("orders", str(n % 10_001), order_key="") for n in range(10_002)])
    assert [(wave[0], len(wave)) for wave in planned] == [(0, 10_000), (10_000, 1), (10_001, 1)]


@pytest.fixture
def early_renewals(monkeypatch):
    """A lease of 300 s is renewed after about 0.5 s."""
    schedule = _lease.Lease._schedule
    monkeypatch.setattr(_lease.Lease, "_schedule", lambda lease, fraction: schedule(lease, fraction / 200))


def lose_leases(proxy, *names):
    def rewrite(_, forward):
        status, body = forward()
        answer = json.loads(body)
        for result in answer["results"]:
            if result["extend"]["eventId"].partition(":")[2] in names:
                result["extend"]["status"] = "STATUS_STALE"
        return status, json.dumps(answer).encode()

    proxy.rewrite["Extend"] = rewrite


def test_renewals_leave_together(events, warifu_fake, monkeypatch):
    """The test plays the scheduler's thread, on a clock of its own."""
    now, jobs, requests = [0.0], {}, []
    background, call = warifu_fake._engine.background, warifu_fake.call
    monkeypatch.setattr(_lease, "time", SimpleNamespace(monotonic=lambda: now[0] + start))
    monkeypatch.setattr(background.scheduler, "add", jobs.__setitem__)
    monkeypatch.setattr(warifu_fake, "call", lambda *request: requests.append(request) or call(*request))
    start = time.monotonic()

    def handler(items):
        ((renew, delay),) = [(job, delay) for job, delay in jobs.items() if job.__module__ == _lease.__name__]
        now[0] = delay + 0.01
        renew()
        items[0].complete(until(lambda: [len(json.loads(body)["items"]) for method, body in requests if method == "Extend"]))

    assert warifu.Client().do_batch(events(" ".join(f"e{n}" for n in range(50))), handler)[0].value == [50]


def test_item_tells_its_own_lost_lease_and_does_not_run_again(do_batch, events, proxy, early_renewals):
    lose_leases(proxy, "a")
    script = Script()

    def handler(items):
        if len(items) == 2:
            until(lambda: items[0].grant.lost)
            raise Retryable
        script(items)

    assert (summary(do_batch(events("a b"), handler, lease=300)), script.runs) == ("LEASE_LOST ran", ["b"])


def test_async_handler_is_cancelled_once_all_leases_are_lost(async_client, events, proxy, early_renewals):
    lose_leases(proxy, "a", "b")

    async def handler(items):
        items[0].complete()
        await asyncio.sleep(TIMEOUT)

    assert summary(asyncio.run(async_client.do_batch(events("a b"), handler, lease=300))) == "ran LEASE_LOST"


def test_slow_claim_gets_a_later_run(do_batch, events, proxy, monkeypatch):
    monkeypatch.setattr(_batch_delivery, "STRAGGLER_WAIT", 0.01)
    script, ran = Script(), threading.Event()
    monkeypatch.setattr(_calls, "ITEMS_MAX", 1)
    proxy.rewrite["Claim"] = lambda body, forward: (b':b"' in body or ran.wait(TIMEOUT)) and forward()
    entries = do_batch(events("a b"), lambda items: (script(items), ran.set()))
    assert (summary(entries), script.runs) == ("ran ran", ["b", "a"])


@pytest.mark.parametrize("interruption", [KeyboardInterrupt, asyncio.CancelledError])
def test_interruption_sends_completions_and_frees_events_without_effect(other, async_client, events, server, interruption):
    def handler(items):
        if len(items) == 4:
            raise Retryable
        items[0].complete()
        if interruption is KeyboardInterrupt:
            raise KeyboardInterrupt
        asyncio.current_task().cancel()
        return asyncio.sleep(TIMEOUT)

    given = events("a b c d")
    with pytest.raises(interruption):
        if interruption is KeyboardInterrupt:
            other.do_batch(given, handler, lease=300)
        else:
            asyncio.run(async_client.do_batch(given, handler, lease=300))
    until(lambda: states(server, given) == "COMPLETED IN_PROGRESS RELEASED RELEASED")


def test_cancellation_during_the_claims_frees_their_events(async_client, events, server, proxy):
    given, granted, cancelled = events("a b"), threading.Event(), threading.Event()
    proxy.rewrite["BatchClaim"] = lambda _, forward: (forward(), granted.set(), cancelled.wait(TIMEOUT))[0]

    async def cancel():
        task = asyncio.create_task(async_client.do_batch(given, never, lease=300))
        await asyncio.to_thread(granted.wait, TIMEOUT)
        task.cancel()
        await asyncio.wait([task])
        cancelled.set()

    asyncio.run(cancel())
    until(lambda: states(server, given) == "RELEASED RELEASED")


def test_lost_completions_are_resent(do_batch, events, proxy):
    proxy.lose_responses["BatchComplete"] = 1
    assert summary(do_batch(events("a b"), Script())) == "ran ran"


def test_failed_calls_are_entries(client, events, proxy):
    proxy.lose_requests.update(Claim=ALL, BatchClaim=ALL)
    assert summary(client.do_batch(events("a/k b c/k"), never)) == "UNAVAILABLE UNAVAILABLE BLOCKED"
    proxy.lose_requests.clear()
    client.close()
    assert summary(client.do_batch(events("a"), never)) == "CLOSED"
    assert summary(warifu.Client("nowhere").do_batch(events("a"), never)) == "REPLY"


def test_recovery_resolves_each_event_by_itself(do_batch, events, warifu_fake):
    do_batch(events("a b c"), lambda _: None)
    warifu_fake.expire_leases(hold=True)
    assert summary(do_batch(events("a/k d/k"), Script())) == "IN_DOUBT ran"
    script, answers = Script(), {"a": warifu.Found(1), "b": None}
    recovery = warifu.Recovery(0, lambda event: answers[event.id[-1]])
    assert summary(do_batch(events("a b c e"), script, recovery=recovery)) == "replayed ran IN_DOUBT ran"
    assert script.runs == ["e", "b"]


def test_slow_async_lookup_holds_up_no_other(events, warifu_fake, monkeypatch):
    monkeypatch.setattr(_batch_delivery, "STRAGGLER_WAIT", 0.01)
    warifu.Client().do_batch(events("a b"), lambda _: None)
    warifu_fake.expire_leases(hold=True)
    script, ran = Script(), asyncio.Event()

    async def lookup(event):
        if event.id.endswith("a"):
            await ran.wait()

    async def handler(items):
        script(items)
        ran.set()

    entries = asyncio.run(warifu.AsyncClient().do_batch(events("a b"), handler, recovery=warifu.Recovery(0, lookup)))
    assert (summary(entries), script.runs) == ("ran ran", ["b", "a"])


def test_recovery_asks_for_the_policy_once(do_batch, events, proxy):
    entries = do_batch(events("a b c"), never, recovery=warifu.Recovery(0, never))
    assert (set(summary(entries).split()), len(proxy.requests["GetPolicy"])) == ({"PERMISSION_DENIED"}, 1)


@dataclass
class Receipt:
    total: Decimal


type Items = list[GrantedItem[Receipt]]


def test_value_follows_the_annotation_of_the_items_or_the_codec(other, events):
    def handler(items: list[GrantedItem[Receipt]]):
        items[0].complete(Receipt(Decimal(3)))

    assert other.do_batch(events("a a"), handler)[1].value == Receipt(Decimal(3))
    assert other.do_batch(events("b b"), handler, codec=warifu.Codec(lambda one: f"{one.total}", json.loads))[1].value == 3


def test_annotation_may_be_a_string_or_an_alias_and_follow_other_parameters():
    def quoted(items: "list[GrantedItem[Receipt]]"): ...  # noqa: UP037
    def aliased(items: Items): ...
    def second(rates: list[int], items: Sequence[warifu.Item[Receipt]]): ...

    for handler in quoted, aliased, partial(second, []):
        assert decode(b'{"total": "3"}', {}, item_codec(handler)) == Receipt(Decimal(3))


def test_unusable_arguments_raise(other, event):
    async def async_handler(_): ...

    for arguments in ([event.id], never), ([event], None), ([event], async_handler):
        pytest.raises(TypeError, other.do_batch, *arguments)
    pytest.raises(TypeError, other.do_batch, [], never, step_recovery={})
    pytest.raises(ValueError, other.do_batch, [], never, lease=0)
