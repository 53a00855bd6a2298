"""Steps in tasks and threads, and their cancellation."""

import asyncio
import json
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import replace
from functools import partial

import pytest
from harness import ALL, TIMEOUT, fails_with, until
from step_clients import fail

import warifu


@pytest.fixture
def run(server, proxy):
    """Runs `scenario(client)` with an async client behind the fault proxy."""

    async def main(scenario):
        async with warifu.AsyncClient(proxy.url, api_key=server.key, timeout=30) as client:
            return await scenario(client)

    return lambda scenario: asyncio.run(main(scenario))


def delay_saves(proxy, status):
    """Returns the events that say that a save with this status has arrived, and that let it pass."""
    arrived, passing = threading.Event(), threading.Event()

    def rewrite(body, forward):
        if status.encode() in body:
            arrived.set()
            passing.wait(TIMEOUT)
        return forward()

    proxy.rewrite["Save"] = rewrite
    return arrived, passing


def test_concurrent_steps_of_concurrent_events_share_requests_and_are_replayed(run, proxy, event):
    """The events' results together exceed what a batch response holds."""
    runs, events, budgeted = Counter(), [replace(event, id=f"{event.id}/{n}") for n in range(30)], []

    async def effect(name):
        runs[warifu.current_grant().event.id, name] += 1
        return f"{name:4}" * 600

    async def handler(grant):
        steps = (warifu.async_step(str(n), partial(effect, n), hold=n % 10 == 0) for n in range(100))
        assert await asyncio.gather(*steps) == [f"{n:4}" * 600 for n in range(100)]
        with fails_with("INVALID"):
            await warifu.async_step("one more", pytest.fail)
        if grant.attempt == 1:
            raise warifu.Retryable

    def watch(_, forward):
        status, answer = forward()
        budgeted.append(b"BATCH_BUDGET" in answer)
        return status, answer

    async def burst(client):
        return await asyncio.gather(*(client.do(one, handler) for one in events), return_exceptions=True)

    proxy.rewrite["BatchClaim"] = watch
    assert {end.kind for end in run(burst)} == {"RELEASED"}
    assert [end.replayed for end in run(burst)] == [False] * len(events)
    assert (len(runs), set(runs.values()), any(budgeted)) == (3000, {1}, True)
    assert len(proxy.requests["Save"]) < 500


def test_claim_that_fetches_omitted_results_fails_closed_and_frees_its_grant(run, proxy, server, held_event):
    events, omitted = [replace(held_event, id=f"{held_event.id}/{n}") for n in range(30)], set()

    def omit(_, forward):
        answer = json.loads(forward()[1])
        for result in answer["results"]:
            omitted.add(result["claim"]["eventId"])
            result["claim"]["steps"] = [{"name": "a", "status": "FINISHED", "resultOmitted": "RESULT_OMITTED_BATCH_BUDGET"}]
        return 200, json.dumps(answer).encode()

    async def burst(client):
        return await asyncio.gather(*(client.do(one, lambda _: 1) for one in events), return_exceptions=True)

    proxy.rewrite["BatchClaim"] = omit
    proxy.rewrite["Claim"] = lambda body, forward: (403, b"") if json.loads(body)["eventId"] in omitted else forward()
    run(burst)
    refetches = [claim for claim in proxy.requests["Claim"] if claim["eventId"] in omitted]
    assert {claim.get("onUnavailable") for claim in refetches} == {"ON_UNAVAILABLE_FAIL_CLOSED"}
    assert {server.state(replace(held_event, id=id)) for id in omitted} == {"RELEASED"}


def test_steps_run_in_threads(other, event):
    barrier, runs = threading.Barrier(8), []

    def effect(number):
        barrier.wait(TIMEOUT)
        runs.append(number)
        return number

    def handler(grant):
        with ThreadPoolExecutor(8) as pool:
            jobs = [pool.submit(copy_context().run, warifu.step, str(n), partial(effect, n), hold=True) for n in range(8)]
        return [job.result() for job in jobs] if grant.attempt > 1 else fail(warifu.Retryable())

    with fails_with("RELEASED"):
        other.do(event, handler)
    assert other.do(event, handler).value == sorted(runs) == list(range(8))


def test_cancellation_during_a_save_still_saves_the_result(run, proxy, server, event):
    arrived, passing = delay_saves(proxy, "FINISHED")

    async def scenario(client):
        task = asyncio.create_task(client.do(event, lambda _: warifu.async_step("a", partial(asyncio.sleep, 0), hold=True)))
        await asyncio.to_thread(arrived.wait, TIMEOUT)
        task.cancel()
        await asyncio.wait([task])
        passing.set()
        return task.cancelled()

    assert run(scenario)
    assert server.steps(event) == {"a": "FINISHED"}


def test_close_waits_for_a_save_that_outlives_its_delivery(run, proxy, server, event):
    arrived, passing = delay_saves(proxy, "FINISHED")

    async def scenario(client):
        task = asyncio.create_task(client.do(event, lambda _: warifu.async_step("a", partial(asyncio.sleep, 0))))
        await asyncio.to_thread(arrived.wait, TIMEOUT)
        task.cancel()
        await asyncio.wait([task])
        closed, closing = await asyncio.wait([asyncio.create_task(client.close())], timeout=0.5)
        passing.set()
        await asyncio.gather(*closing)
        return closed

    assert not run(scenario)
    assert server.steps(event) == {"a": "FINISHED"}


@pytest.mark.parametrize("lease_lost", [False, True])
def test_late_saves_of_a_task_group_are_followed_by_a_release(proxy, server, held_event, lease_lost):
    async def handler(_):
        proxy.lose_requests.update(Save=ALL, Extend=ALL if lease_lost else 0)
        async with asyncio.TaskGroup() as group:
            for name in "ab":
                group.create_task(warifu.async_step(name, partial(asyncio.sleep, 0)))

    async def main():
        async with warifu.AsyncClient(proxy.url, api_key=server.key, timeout=1) as client:
            with fails_with("UNAVAILABLE"):
                await client.do(held_event, handler, lease=2)
            proxy.lose_requests.clear()

    asyncio.run(main())
    assert (server.state(held_event), server.steps(held_event)) == ("RELEASED", {"a": "FINISHED", "b": "FINISHED"})


def test_lost_lease_during_the_save_of_a_nested_event_releases_nothing(run, proxy, event):
    _, passing = delay_saves(proxy, "FINISHED")
    proxy.lose_requests["Extend"] = ALL

    async def scenario(client):
        inner = replace(event, id=f"{event.id}/inner"), lambda _: warifu.async_step("a", partial(asyncio.sleep, 0))
        with fails_with("LEASE_LOST"):
            await client.do(event, lambda _: client.do(*inner), lease=1)
        passing.set()

    run(scenario)
    assert not proxy.requests["Release"]


def test_cancellation_during_a_held_step_leaves_it_open(run, server, event):
    async def handler(_):
        try:
            await asyncio.wait_for(warifu.async_step("a", cancel_itself, hold=True), TIMEOUT)
        except asyncio.CancelledError:
            raise warifu.Retryable from None

    async def cancel_itself():
        asyncio.current_task().cancel()
        await asyncio.sleep(TIMEOUT)

    with fails_with("IN_DOUBT"):
        run(lambda client: client.do(event, handler))
    assert server.steps(event) == {"a": "STARTED"}


@pytest.mark.parametrize("cancelled", [True, False])
def test_start_in_flight_is_withdrawn_before_the_release(run, proxy, server, held_event, cancelled):
    arrived, passing = delay_saves(proxy, "STARTED")
    tasks = []

    async def handler(_):
        tasks.append(asyncio.create_task(warifu.async_step("a", pytest.fail, hold=True)))
        await asyncio.to_thread(arrived.wait, TIMEOUT)
        if cancelled:
            tasks[0].cancel()
            await asyncio.wait(tasks)
            await asyncio.to_thread(until, lambda: server.steps(held_event))
        raise warifu.Retryable

    async def scenario(client):
        with fails_with("RELEASED"):
            await client.do(held_event, handler)
        passing.set()
        return (await asyncio.gather(*tasks, return_exceptions=True))[0]

    assert isinstance(run(scenario), asyncio.CancelledError if cancelled else warifu.StepError)
    assert (server.state(held_event), server.steps(held_event)) == ("RELEASED", {"a": "NO_EFFECT"})


def test_step_that_outlives_its_handler_overrules_it_and_saves_its_result(run, server, event):
    async def scenario(client):
        running, ended, tasks = asyncio.Event(), asyncio.Event(), []

        async def effect():
            running.set()
            await ended.wait()

        async def handler(_):
            tasks.append(asyncio.create_task(warifu.async_step("a", effect)))
            await running.wait()
            raise warifu.Retryable

        with fails_with("HANDLER_FAILED"):
            await client.do(event, handler)
        ended.set()
        await tasks[0]

    run(scenario)
    assert (server.state(event), server.steps(event)) == ("IN_PROGRESS", {"a": "FINISHED"})


def test_each_kind_of_step_works_under_the_other_client(warifu_fake, event):
    async def handler(_):
        return await asyncio.to_thread(warifu.step, "a", lambda: 1)

    assert asyncio.run(warifu.AsyncClient().do(event, handler)).value == 1
    second, effect = replace(event, id="second"), partial(asyncio.sleep, 0, 2)
    assert warifu.Client().do(second, lambda _: asyncio.run(warifu.async_step("a", effect))).value == 2
