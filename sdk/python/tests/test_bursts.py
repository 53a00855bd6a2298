"""Many deliveries at once: their calls share batches, and earlier grants go before new claims."""

import asyncio
import json
import threading
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from harness import TIMEOUT, fails_with, never, until

import warifu
from warifu import _dispatcher, _loop


def new_events(count, consumer="orders"):
    run = uuid.uuid4()
    return [warifu.Event(consumer, f"{run}-{number}") for number in range(count)]


def gather(url, server, events, handler, timeout=30, **options):
    """Delivers all events at once through one AsyncClient, and returns their results and errors."""

    async def deliver():
        async with warifu.AsyncClient(url, api_key=server.key, timeout=timeout) as client:
            return await asyncio.gather(*(client.do(event, handler, **options) for event in events), return_exceptions=True)

    return asyncio.run(deliver())


def on_threads(url, server, events, handler):
    def deliver(event):
        try:
            return client.do(event, handler)
        except warifu.WarifuError as error:
            return error

    with warifu.Client(url, api_key=server.key, timeout=30) as client, ThreadPoolExecutor(100) as pool:
        return list(pool.map(deliver, events))


both_clients = pytest.mark.parametrize("burst", [gather, on_threads])


def kinds(ends):
    return Counter(getattr(end, "kind", None) or ("replayed" if end.replayed else "ran") for end in ends)


def items(proxy, method):
    return [*proxy.requests[method], *(item for batch in proxy.requests[f"Batch{method}"] for item in batch["items"])]


def delay(proxy, *methods):
    """Makes these requests slow enough that calls queue up behind them on any machine."""
    for method in methods:
        proxy.rewrite[method] = proxy.rewrite[f"Batch{method}"] = lambda _, forward: time.sleep(0.1) or forward()


@both_clients
def test_concurrent_calls_share_requests_and_keep_their_own_answers(burst, proxy, server):
    delay(proxy, "Claim", "Complete")
    events = new_events(300)
    for kind, handler in ("ran", lambda grant: grant.event.id), ("replayed", never):
        ends = burst(proxy.url, server, events, handler)
        assert kinds(ends) == {kind: 300}
        assert [end.value for end in ends] == [event.id for event in events]
    assert proxy.requests["BatchClaim"] and proxy.requests["BatchComplete"]


@both_clients
def test_duplicates_in_one_batch_run_once(burst, proxy, server):
    delay(proxy, "Claim")
    events, runs = new_events(5), []
    ends = burst(proxy.url, server, events * 40, lambda grant: runs.append(grant.event.id))
    assert sorted(runs) == [event.id for event in events]
    assert kinds(ends).keys() <= {"ran", "replayed", "IN_PROGRESS"}


def test_large_results_are_stored_and_replayed_whole(proxy, server):
    """They exceed the size limits of both a batch's request and its response."""
    delay(proxy, "Claim", "Complete")
    events, value = new_events(80), "x" * (200 << 10)
    assert kinds(gather(proxy.url, server, events, lambda _: value, lease=300)) == {"ran": 80}
    assert max(len(json.dumps(batch)) for batch in proxy.requests["BatchComplete"]) < 1 << 20
    assert all(end.value == value for end in gather(proxy.url, server, events, never))
    assert len(items(proxy, "Claim")) > 160  # some were claimed again, alone


def test_batch_that_a_proxy_refuses_is_sent_item_by_item(proxy, server, other):
    delay(proxy, "Claim", "Complete")
    proxy.rewrite["BatchClaim"] = proxy.rewrite["BatchComplete"] = lambda *_: (413, b"<html>")
    events = new_events(30)
    assert kinds(gather(proxy.url, server, events, lambda _: "kept")) == {"ran": 30}
    assert proxy.requests["BatchClaim"]
    assert {other.do(event, never).value for event in events} == {"kept"}


@pytest.mark.parametrize("scheme", ["s" * 1000, "\ud800"])  # the server refuses the item, or the whole request
def test_invalid_event_fails_alone(proxy, server, scheme):
    delay(proxy, "Claim")
    events = new_events(40)
    events[30] = warifu.Event("orders", "invalid", [warifu.Digest(scheme, bytes(32))])
    ends = gather(proxy.url, server, events, lambda _: 1)
    assert (kinds(ends), ends[30].kind) == ({"ran": 39, "INVALID": 1}, "INVALID")


def test_batch_with_swapped_answers_runs_nothing(proxy, server):
    def swap(_, forward):
        return 200, json.dumps({"results": json.loads(forward()[1])["results"][::-1]}).encode()

    delay(proxy, "Claim")
    proxy.rewrite["BatchClaim"] = swap
    ends = gather(proxy.url, server, new_events(40), lambda _: 1)
    assert kinds(ends)["REPLY"] == sum(len(batch["items"]) for batch in proxy.requests["BatchClaim"]) > 0


def test_claims_wait_while_completions_do(proxy, server):
    claimed_meanwhile, free = [], threading.Event()

    def stall():
        until(lambda: len(proxy.requests["Complete"]) + len(proxy.requests["BatchComplete"]) >= 4)
        time.sleep(2)  # a client that did not wait would go on claiming
        claimed_meanwhile.append(len(items(proxy, "Claim")))
        free.set()

    proxy.rewrite["Complete"] = proxy.rewrite["BatchComplete"] = lambda _, forward: free.wait(TIMEOUT) and forward()
    threading.Thread(target=stall, daemon=True).start()
    assert kinds(gather(proxy.url, server, new_events(5000), lambda _: 1, lease=300)) == {"ran": 5000}
    assert claimed_meanwhile[0] <= 3000  # four full batches of completions, and the claims that had their turn


def test_client_takes_no_more_leases_than_it_can_renew(server, monkeypatch):
    monkeypatch.setattr(_dispatcher, "_LOAD_MAX", _dispatcher._load_of(30) // 2)  # one lease fills it
    first, second = new_events(2)

    async def handler(_):
        with fails_with("OVERLOADED") as caught:
            await client.do(second, never)
        return caught.value.not_applied

    client = warifu.AsyncClient(server.url, api_key=server.key, timeout=2)
    assert asyncio.run(client.do(first, handler)).value
    assert not asyncio.run(client.do(second, lambda _: 1)).replayed


def test_blocked_loop_costs_no_grant_whose_handler_has_not_started(server, hold_consumer):
    blocked = []

    def handler(grant):
        if not blocked:
            blocked.append(time.sleep(4.5))
        return grant.lost

    ends = gather(server.url, server, new_events(50, hold_consumer), handler, lease=4)
    assert [end.value for end in ends] == [False] * 50


def test_handlers_can_deliver_other_events_during_a_burst(server, monkeypatch):
    monkeypatch.setattr(_loop, "_CLAIMS_MAX", 2)

    async def deliver():
        async def outer(grant):
            return (await client.do(warifu.Event("inner", grant.event.id), lambda _: 1)).value

        async with warifu.AsyncClient(server.url, api_key=server.key, timeout=30) as client, asyncio.timeout(TIMEOUT):
            return await asyncio.gather(*(client.do(event, outer) for event in new_events(10)))

    assert [end.value for end in asyncio.run(deliver())] == [1] * 10


def test_cancelled_burst_frees_its_events_and_its_turns(proxy, server, hold_consumer, monkeypatch):
    monkeypatch.setattr(_loop, "_CLAIMS_MAX", 5)
    events, cancelled = new_events(20, hold_consumer), threading.Event()
    proxy.rewrite["Claim"] = proxy.rewrite["BatchClaim"] = lambda _, forward: cancelled.wait(TIMEOUT) and forward()

    async def deliver():
        async with warifu.AsyncClient(proxy.url, api_key=server.key, timeout=30) as client, asyncio.timeout(TIMEOUT):
            burst = asyncio.gather(*(client.do(event, never, lease=300) for event in events))
            last = asyncio.create_task(client.do(new_events(1)[0], lambda _: 1))
            await asyncio.to_thread(until, lambda: items(proxy, "Claim"))
            burst.cancel()
            with suppress(asyncio.CancelledError):
                await burst
            cancelled.set()
            return await last

    assert asyncio.run(deliver()).value == 1
    assert kinds(gather(server.url, server, events, lambda _: 1)) == {"ran": 20}


def test_burst_does_not_wait_out_a_frozen_server_turn_by_turn(proxy, server, monkeypatch):
    monkeypatch.setattr(_loop, "_CLAIMS_MAX", 10)
    thaw = threading.Event()
    proxy.rewrite["Claim"] = proxy.rewrite["BatchClaim"] = lambda *_: (thaw.wait(TIMEOUT), (503, b""))[1]
    assert kinds(gather(proxy.url, server, new_events(1000), never, timeout=0.3)) == {"UNAVAILABLE": 1000}
    thaw.set()
    assert len({item["eventId"] for item in items(proxy, "Claim")}) <= 10


@pytest.mark.slow
def test_backlog_of_30000_events_runs_each_once(server, hold_consumer):
    events, runs = new_events(30_000, hold_consumer), Counter()

    async def handler(grant):
        runs[grant.event.id] += 1
        await asyncio.sleep(0.1)

    assert kinds(gather(server.url, server, events, handler, timeout=5)) == {"ran": 30_000}
    assert kinds(gather(server.url, server, events, never, timeout=5)) == {"replayed": 30_000}
    assert set(runs.values()) == {1}
