"""Both clients under cut connections and server restarts. A ledger of the handlers' effects is the judge.

The seed fixes the order of the deliveries and the faults, but not their timing. WARIFU_SEED selects another.
"""

import asyncio
import os
import random
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import TIMEOUT, Server, TCPProxy, free_port

import warifu

CALLERS = 24
FAULTS = ["cut"] * 6 + ["restart"] * 2


class Ledger:
    def __init__(self):
        self.effects = defaultdict(list)  # the fencing token of each run, by event
        self.acknowledged = []  # each event with the value that its delivery got
        self.errors = Counter()
        self.released = set()

    def handle(self, grant):
        if grant.event.id.endswith("7") and grant.event not in self.released:
            self.released.add(grant.event)
            raise warifu.Retryable
        self.effects[grant.event].append(grant.fence)
        return grant.fence

    def settle(self, event, end):
        """Returns whether the message is acknowledged. No message of this test may be parked or dead-lettered."""
        if isinstance(end, warifu.Result):
            self.acknowledged.append((event, end.value))
            return True
        assert warifu.disposition(end).action == "NACK", end
        self.errors[end.kind] += 1
        return False


def messages(consumers, seed, stop, sent):
    """Every worker gets the same events, in its own order, until the faults have ended."""
    order = random.Random(seed)
    for block in range(10**6):
        events = [warifu.Event(consumers[number % 2], f"{block}-{number}") for number in range(100)]
        sent.update(events)
        yield from order.sample(events, len(events))
        if stop.is_set():
            return


def blocking_worker(client, queue, ledger):
    def handler(grant):
        time.sleep(0.005)
        return ledger.handle(grant)

    def attempt(event):
        try:
            return client.do(event, handler, lease=300)
        except warifu.WarifuError as error:
            return error

    def caller(_):
        for event in queue:
            give_up = time.monotonic() + TIMEOUT
            while not ledger.settle(event, attempt(event)):
                assert time.monotonic() < give_up, f"{event} is stalled"
                time.sleep(0.05)

    with client, ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(caller, range(CALLERS)))


async def async_worker(client, queue, ledger):
    async def handler(grant):
        await asyncio.sleep(0.005)
        return ledger.handle(grant)

    async def attempt(event):
        try:
            return await client.do(event, handler, lease=300)
        except warifu.WarifuError as error:
            return error

    async def caller():
        for event in queue:
            async with asyncio.timeout(TIMEOUT):
                while not ledger.settle(event, await attempt(event)):  # noqa: ASYNC110  # a broker's redelivery
                    await asyncio.sleep(0.05)

    async with client:
        await asyncio.gather(*(caller() for _ in range(CALLERS)))


@pytest.mark.parametrize("seed", [int(os.environ.get("WARIFU_SEED", "1")), pytest.param(2, marks=pytest.mark.slow)])
def test_no_effect_repeats_or_is_lost(seed, tmp_path):
    """A lease outlasts the test, so a grant that a client forgets stalls its event, and no policy excuses a repeat."""
    chance, port, ledger, stop, sent = random.Random(seed), free_port(), Ledger(), threading.Event(), set()
    server = Server(tmp_path, port=port)
    try:
        consumers = ["regrant", server.consumer("--on-lease-loss", "HOLD")]
        with TCPProxy("127.0.0.1", port) as proxy, ThreadPoolExecutor() as pool:
            settings = {"url": f"http://127.0.0.1:{proxy.port}", "api_key": server.key}
            first, second = (threading.serialize_iterator(messages(consumers, chance.random(), stop, sent)) for _ in range(2))
            workers = [
                pool.submit(blocking_worker, warifu.Client(**settings), first, ledger),
                pool.submit(asyncio.run, async_worker(warifu.AsyncClient(**settings), second, ledger)),
            ]
            try:
                for fault in chance.sample(FAULTS, len(FAULTS)):
                    time.sleep(chance.uniform(0.2, 1))
                    if fault == "restart":
                        server.kill()
                        server = Server(tmp_path, port=port)
                    else:
                        with proxy.cut():
                            time.sleep(chance.choice([0, 0, 0.1, 0.6]))
            finally:
                stop.set()
            for worker in workers:
                worker.result()
    finally:
        server.kill()

    assert ledger.errors["UNAVAILABLE"] and ledger.errors["RELEASED"], "the faults had no effect"
    assert ledger.effects.keys() == sent
    assert {event: fences for event, fences in ledger.effects.items() if len(fences) > 1} == {}
    assert [(event, value) for event, value in ledger.acknowledged if [value] != ledger.effects[event]] == []
