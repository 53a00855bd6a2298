"""An order whose handler reserves stock, charges a card in a held step, and sends a mail."""

import contextvars
import json
import threading
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

import pytest
from harness import ALL, TIMEOUT, fails_with, until, when_free
from step_clients import Async, Blocking, fail

import warifu
from warifu._flow import deadline

EFFECTS = ["reserve", "charge", "mail"]


class Checkout:
    def __init__(self, event):
        self.event, self.effects = event, []
        self.during = {}  # by step, a function that runs once before the effect

    def deliver(self, sdk, names=EFFECTS, **options):
        async def handler():
            for name in names:
                assert await sdk.step(name, partial(self._effect, name), hold=name == "charge") == {"id": name}

        return sdk.do(self.event, handler, **options)

    def fails(self, sdk, kind, effects, **options):
        with fails_with(kind) as caught:
            self.deliver(sdk, **options)
        assert self.effects == effects
        return caught.value

    def completes(self, sdk, effects=EFFECTS, **options):
        assert not when_free(lambda: self.deliver(sdk, **options)).replayed
        assert self.effects == effects

    def _effect(self, name):
        self.during.pop(name, lambda: None)()
        self.effects.append(name)
        return {"id": name}


@pytest.fixture(params=[Blocking, Async])
def kind(request):
    return request.param


@pytest.fixture
def order(event):
    return Checkout(event)


@pytest.fixture
def near(kind, server, proxy):
    """A worker behind the fault proxy."""
    with closing(kind(proxy.url, server.key, timeout=1)) as sdk:
        yield sdk
        proxy.cut = False
        for faults in proxy.lose_requests, proxy.lose_responses, proxy.rewrite:
            faults.clear()


@pytest.fixture
def far(kind, server):
    with closing(kind(server.url, server.key)) as sdk:
        yield sdk


def unprotected(body, _):
    """Answers a claim as a server whose store is down."""
    claim = json.loads(body)
    if claim.get("onUnavailable") == "ON_UNAVAILABLE_FAIL_CLOSED":
        return 503, b""
    return 200, json.dumps(claim | {"protocolVersion": 1, "decision": "DECISION_UNPROTECTED"}).encode()


def answer_saves(proxy, **result):
    """Gives each save this result, and stores nothing."""

    def answer(body, _):
        events = [{"consumer": item["consumer"], "eventId": item["eventId"]} for item in json.loads(body)["items"]]
        results = [result if "error" in result else {"save": event | result} for event in events]
        return 200, json.dumps({"results": results}).encode()

    proxy.rewrite["Save"] = answer


@pytest.mark.parametrize("last", range(3))
def test_handler_continues_after_a_crash(kind, order, warifu_fake, last):
    warifu_fake.crash_after_step(EFFECTS[last])
    order.fails(kind(), "LEASE_LOST", EFFECTS[: last + 1])
    order.fails(kind(), "IN_PROGRESS", EFFECTS[: last + 1])
    warifu_fake.expire_leases()
    order.completes(kind())


def test_operators_retry_runs_only_the_open_step_again(kind, order, warifu_fake):
    order.during["charge"] = lambda: fail(ConnectionError())
    error = order.fails(kind(), "IN_DOUBT", ["reserve"])
    assert (error.reason, error.step, type(error.__cause__)) == ("STEP_OPEN", "charge", ConnectionError)
    assert warifu.disposition(error).action == "PARK"
    warifu_fake.expire_leases()
    warifu_fake.retry(order.event.consumer, order.event.id)
    order.completes(kind())


def test_operator_resolves_an_open_step(kind, order, warifu_fake):
    order.during["charge"] = lambda: fail(ConnectionError())
    order.fails(kind(), "IN_DOUBT", ["reserve"])
    warifu_fake.expire_leases()
    warifu_fake.resolve_step(order.event.consumer, order.event.id, "charge", {"id": "charge"})
    order.completes(kind(), ["reserve", "mail"])


def test_event_with_a_finished_step_goes_into_doubt_instead_of_expiring(kind, order, warifu_fake):
    untouched = Checkout(replace(order.event, id="untouched"))
    order.during["charge"] = untouched.during["reserve"] = lambda: fail(warifu.Retryable())
    order.fails(kind(), "RELEASED", ["reserve"])
    untouched.fails(kind(), "RELEASED", [])
    warifu_fake.expire_records()
    order.fails(kind(), "IN_DOUBT", ["reserve"])
    assert warifu_fake.state(untouched.event.consumer, "untouched") == "ABSENT"


def test_event_without_steps_makes_no_other_call(near, order, proxy):
    order.deliver(near, [])
    assert {method: len(requests) for method, requests in proxy.requests.items()} == {"Claim": 1, "Complete": 1}


@pytest.mark.parametrize("name", EFFECTS)
def test_lost_reply_to_a_save_repeats_nothing(near, order, proxy, name):
    order.during[name] = lambda: proxy.lose_responses.update(Save=1)
    order.completes(near)


def test_lost_reply_to_a_start_repeats_nothing(near, order, proxy):
    proxy.lose_responses["Save"] = 2
    order.completes(near, ["charge"], names=["charge"])


def test_result_of_a_held_step_outlasts_an_outage(near, far, order, proxy, server):
    order.during["charge"] = lambda: proxy.lose_requests.update(Save=ALL)
    order.fails(near, "UNAVAILABLE", EFFECTS[:2], lease=1)
    until(lambda: server.state(order.event) == "IN_DOUBT")
    order.fails(far, "IN_DOUBT", EFFECTS[:2])
    proxy.lose_requests.clear()
    until(lambda: server.steps(order.event)["charge"] == "FINISHED")
    order.completes(far)


@pytest.mark.parametrize("name", EFFECTS)
def test_late_save_ends_the_doubt_under_hold(near, far, held_event, proxy, server, name):
    """Renewals fail too, so the async client cancels its handler during the save."""
    order, done = Checkout(held_event), EFFECTS[: EFFECTS.index(name) + 1]
    order.during[name] = lambda: setattr(proxy, "cut", True)
    error = order.fails(near, "UNAVAILABLE", done, lease=1)
    assert (error.step, warifu.disposition(error).action) == (name, "NACK")
    until(lambda: server.state(held_event) == "IN_DOUBT")
    assert not proxy.requests["Release"]
    proxy.cut = False
    until(lambda: server.state(held_event) == "RELEASED")
    order.completes(far)


@pytest.mark.parametrize("claim_resent", [False, True])
def test_grant_is_not_freed_after_a_refused_result(near, held_event, proxy, server, claim_resent):
    """The refusal comes after the step has given up. A resent claim is also followed by an abandon."""
    order = Checkout(held_event)
    proxy.lose_responses["Claim"] = int(claim_resent)
    proxy.lose_requests["Save"] = ALL
    order.fails(near, "UNAVAILABLE", ["reserve"], lease=1)
    answer_saves(proxy, status="STATUS_RESULT_CONFLICT")
    proxy.lose_requests.clear()
    near.close()
    assert not proxy.requests["Release"] + proxy.requests["Reconcile"]
    until(lambda: server.state(held_event) == "IN_DOUBT")


def test_release_follows_a_stale_result(near, order, proxy):
    proxy.lose_requests["Save"] = ALL
    order.fails(near, "UNAVAILABLE", ["reserve"], lease=1)
    answer_saves(proxy, status="STATUS_STALE")
    proxy.lose_requests.clear()
    near.close()
    assert proxy.requests["Release"]


def test_result_is_resent_while_the_store_is_full(near, far, held_event, proxy, server):
    order = Checkout(held_event)
    answer_saves(proxy, error={"code": "resource_exhausted", "info": {"reason": "REASON_STORE_FULL", "notApplied": True}})
    order.fails(near, "UNAVAILABLE", ["reserve"], lease=1)
    assert not proxy.requests["Release"]
    proxy.rewrite.clear()
    until(lambda: server.steps(held_event) == {"reserve": "FINISHED"})
    until(lambda: server.state(held_event) == "RELEASED")
    order.completes(far)


def test_do_does_not_wait_for_a_silent_resend(kind, event, proxy, server):
    arrived, passing = threading.Event(), threading.Event()

    def silent(_, forward):
        arrived.set()
        passing.wait(TIMEOUT)
        return forward()

    async def handler():
        with deadline.set(0), fails_with("UNAVAILABLE"):  # the step leaves its save to the background at once
            await sdk.step("reserve", lambda: 1)
        proxy.rewrite["Save"] = silent
        proxy.lose_requests.clear()
        assert arrived.wait(TIMEOUT)
        raise ConnectionError  # no release follows

    proxy.lose_requests["Save"] = ALL
    with closing(kind(proxy.url, server.key, timeout=2 * TIMEOUT)) as sdk:  # the proxy gives up first
        pytest.raises(ConnectionError, sdk.do, event, handler)
        saved = server.steps(event)
        passing.set()
    assert saved == {}
    assert server.steps(event) == {"reserve": "FINISHED"}


def test_unsaved_result_precedes_the_next_claim(near, order, proxy):
    order.during["reserve"] = lambda: proxy.lose_requests.update(Save=ALL)
    order.fails(near, "UNAVAILABLE", ["reserve"], lease=1)
    order.fails(near, "UNAVAILABLE", ["reserve"])
    assert len(proxy.requests["Claim"]) == 1
    proxy.lose_requests.clear()
    order.completes(near)


def test_close_sends_an_unsaved_result(near, order, proxy, server):
    order.during["reserve"] = lambda: proxy.lose_requests.update(Save=ALL)
    order.fails(near, "UNAVAILABLE", ["reserve"], lease=1)
    proxy.lose_requests.clear()
    near.close()
    assert server.steps(order.event) == {"reserve": "FINISHED"}


def test_client_uses_a_result_that_came_too_late(near, far, order, proxy, server):
    """Another worker takes the event over and releases it, so the server refuses the first worker's save."""

    async def refuse():
        raise warifu.Retryable

    order.during["reserve"] = lambda: proxy.lose_requests.update(Save=ALL)
    order.fails(near, "UNAVAILABLE", ["reserve"], lease=1)
    with fails_with("RELEASED"):
        when_free(lambda: far.do(order.event, refuse))
    proxy.lose_requests.clear()
    order.during["mail"] = lambda: fail(warifu.Retryable())
    order.fails(near, "RELEASED", EFFECTS[:2])
    order.completes(far)


def test_held_step_does_not_run_unless_its_start_is_saved(near, far, held_event, proxy, server):
    order = Checkout(held_event)
    proxy.lose_responses["Save"] = ALL
    order.fails(near, "UNAVAILABLE", [], names=["charge"])
    proxy.lose_responses.clear()
    until(lambda: server.state(held_event) == "RELEASED")
    order.completes(far)


def test_release_waits_for_the_report_of_no_effect(near, held_event, proxy, server):
    order = Checkout(held_event)
    order.during["charge"] = lambda: proxy.lose_requests.update(Save=ALL) or fail(warifu.Retryable())
    order.fails(near, "RELEASED", ["reserve"])
    assert not proxy.requests["Release"]
    proxy.lose_requests.clear()
    order.completes(near)


def test_no_step_starts_after_the_lease_is_lost(far, order, server, proxy):
    with closing(Blocking(proxy.url, server.key)) as near:  # the async client would cancel its handler
        proxy.lose_requests["Extend"] = ALL
        order.during["reserve"] = lambda: until(lambda: warifu.current_grant().lost)
        order.fails(near, "LEASE_LOST", ["reserve"], lease=1, names=["reserve", "mail"])
    order.completes(far)


def test_result_that_a_proxy_refuses_leaves_its_step_finished(near, order, proxy, server):
    proxy.rewrite["Save"] = lambda body, forward: (413, b"") if b'"result"' in body else forward()
    order.during["charge"] = lambda: fail(warifu.Retryable())
    order.fails(near, "RELEASED", ["reserve"])
    error = order.fails(near, "RELEASED", ["reserve"])
    assert (error.__cause__.kind, error.step, warifu.disposition(error).action) == ("NO_RESULT", "reserve", "NACK")


def test_unprotected_run_refuses_a_held_step_and_remembers_the_others(near, order, proxy):
    proxy.rewrite["Claim"] = unprotected
    for _ in range(2):
        assert order.fails(near, "UNAVAILABLE", ["reserve"]).step == "charge"
    assert not proxy.requests["Save"]
    assert until(lambda: proxy.requests["Reconcile"])[0]["items"][0]["evidence"] == "EVIDENCE_MAY_HAVE_RUN"
    proxy.rewrite.clear()
    order.completes(near)


@pytest.mark.parametrize("refused", [False, True])
def test_failed_save_keeps_the_other_remembered_results(near, order, proxy, refused):
    async def handler():
        with suppress(warifu.StepError):
            await near.step("reserve", pytest.fail)
        proxy.lose_requests.clear()
        proxy.rewrite.clear()
        return await near.step("mail", pytest.fail)

    proxy.rewrite["Claim"] = unprotected
    order.fails(near, "UNAVAILABLE", ["reserve", "mail"], names=["reserve", "mail", "charge"])
    proxy.rewrite.clear()
    if refused:
        answer_saves(proxy, status="STATUS_RESULT_CONFLICT")
    else:
        proxy.lose_requests["Save"] = ALL
    assert near.do(order.event, handler, lease=2).value == {"id": "mail"}


def test_remembered_result_is_dropped_once_it_is_saved(near, order, proxy, server):
    """Otherwise it would outlast the record."""
    proxy.rewrite["Claim"] = unprotected
    order.fails(near, "UNAVAILABLE", ["reserve"])
    proxy.rewrite.clear()
    order.during["charge"] = lambda: fail(warifu.Retryable())
    order.fails(near, "RELEASED", ["reserve"])
    server.cli("claims", "forget", order.event.consumer, order.event.id, "--reason", "a test", "--yes")
    order.completes(near, ["reserve", *EFFECTS])


def test_remembered_result_is_not_used_for_other_content(near, order, proxy):
    proxy.rewrite["Claim"] = unprotected
    order.fails(near, "UNAVAILABLE", ["reserve"])
    proxy.rewrite.clear()
    order.event = replace(order.event, digests=[warifu.digest.raw(b"other")])
    order.completes(near, ["reserve", *EFFECTS])


def test_released_event_with_a_finished_step_does_not_fail_open(near, order, proxy):
    order.during["charge"] = lambda: fail(warifu.Retryable())
    order.fails(near, "RELEASED", ["reserve"])
    proxy.rewrite["Claim"] = unprotected
    order.fails(near, "UNAVAILABLE", ["reserve"])


def test_recovering_claim_does_not_fail_open(near, far, order, proxy, server):
    order.during["charge"] = lambda: fail(ConnectionError())
    order.fails(far, "IN_DOUBT", ["reserve"], lease=1)
    until(lambda: server.state(order.event) == "IN_DOUBT")
    lookup = warifu.Recovery(0, lambda _: proxy.rewrite.update(Claim=unprotected))
    order.fails(near, "UNAVAILABLE", ["reserve"], step_recovery={"charge": lookup})


def test_lookup_waits_for_its_delay_and_gets_the_key(far, order, server):
    keys = []
    order.during["charge"] = lambda: keys.append(warifu.step_key()) or fail(ConnectionError())
    order.fails(far, "IN_DOUBT", ["reserve"], lease=1)
    until(lambda: server.state(order.event) == "IN_DOUBT")

    def lookup(_):
        return warifu.Found({"id": "charge"}) if keys == [warifu.step_key()] else None

    waiting = order.fails(far, "IN_PROGRESS", ["reserve"], step_recovery={"charge": warifu.Recovery(600, lookup)})
    assert 500 < waiting.retry_after <= 600
    order.completes(far, ["reserve", "mail"], step_recovery={"charge": warifu.Recovery(0, lookup)})


def test_step_needs_a_handler_that_is_running(warifu_fake, event):
    with fails_with("INVALID"):
        warifu.step("a", pytest.fail)
    contexts = []
    warifu.Client().do(event, lambda _: contexts.append(contextvars.copy_context()))
    with fails_with("INVALID"):
        contexts[0].run(warifu.step, "a", pytest.fail)
    pytest.raises(LookupError, contexts[0].run, warifu.step_key)


def test_refusal_of_an_inner_step_leaves_the_outer_one_open(warifu_fake, event):
    """The outer function may have had its effect before."""
    with fails_with("IN_DOUBT"):
        warifu.Client().do(event, lambda _: warifu.step("a", lambda: warifu.step("a", pytest.fail), hold=True))


def test_steps_of_a_nested_event_are_its_own(warifu_fake, event):
    client, inner = warifu.Client(), replace(event, id="inner")

    def nested():
        return [client.do(inner, lambda _: warifu.step("a", warifu.step_key)).value, warifu.step_key()]

    keys = client.do(event, lambda _: [*warifu.step("a", nested), warifu.step("b", warifu.step_key)]).value
    assert len(set(keys)) == 3
    assert [list(warifu_fake.steps(event.consumer, id)) for id in (event.id, "inner")] == [["a", "b"], ["a"]]
