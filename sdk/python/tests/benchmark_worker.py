"""One measurement of benchmark.py. It uses only names that the last release has too."""

import asyncio
import os
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import warifu


def new_events(until):
    while time.perf_counter() < until:
        yield warifu.Event("bench", str(uuid.uuid4()))


def blocking_rate(callers, seconds):
    def caller(until):
        return sum(not client.do(event, lambda _: "ok").replayed for event in new_events(until))

    with warifu.Client() as client, ThreadPoolExecutor(callers) as pool:
        for length in 0.3, seconds:  # the first pass warms up
            began = time.perf_counter()
            events = sum(pool.map(caller, [began + length] * callers))
        return [events / (time.perf_counter() - began)]


async def async_rate(callers, seconds):
    async def handler(_):
        return "ok"

    async def caller(until):
        return sum([not (await client.do(event, handler)).replayed for event in new_events(until)])

    async with warifu.AsyncClient() as client:
        for length in 0.3, seconds:
            began = time.perf_counter()
            events = sum(await asyncio.gather(*map(caller, [began + length] * callers)))
        return [events / (time.perf_counter() - began)]


async def burst(events, *, bare):
    """Returns the longest pause of the loop, and the burst's seconds. A handler writes a line and waits 0.1 s."""
    ledger, run, longest = os.open(os.devnull, os.O_WRONLY), uuid.uuid4(), 0

    async def watch():
        nonlocal longest
        while True:
            began = time.perf_counter()
            await asyncio.sleep(0.001)
            longest = max(longest, time.perf_counter() - began)

    async def deliver(name):
        async def handler(_):
            os.write(ledger, name.encode())
            await asyncio.sleep(0.1)

        await (handler(None) if bare else client.do(warifu.Event("bench", name), handler))

    names = [f"{run}-{number}" for number in range(events)]
    async with warifu.AsyncClient() as client:
        watcher, began = asyncio.create_task(watch()), time.perf_counter()
        await asyncio.sleep(0)
        await asyncio.gather(*map(deliver, names))
        await asyncio.sleep(0.002)  # lets the watcher see the last pause
        watcher.cancel()
        return longest, time.perf_counter() - began


match sys.argv[1:]:
    case "Client", callers, seconds:
        print(*blocking_rate(int(callers), float(seconds)))
    case "AsyncClient", callers, seconds:
        print(*asyncio.run(async_rate(int(callers), float(seconds))))
    case kind, events:
        print(*asyncio.run(burst(int(events), bare=kind == "bare burst")))
