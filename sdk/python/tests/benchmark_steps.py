"""Times steps on the embedded server: WARIFU_BINARY=.tools/bin/warifu python sdk/python/tests/benchmark_steps.py

Each row alternates two handlers, and prints the median ratio of the first one's cost to the second one's.
"""

import asyncio
import statistics
import tempfile
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import Server

import warifu

ROUNDS = 3
RESULT = "x" * 198  # 200 bytes of JSON


def blocking(client, callers, events, count, nested=False):
    def handler(grant):
        for number in range(count):
            if nested:
                client.do(warifu.Event(f"step-{number}", grant.event.id), lambda _: RESULT)
            else:
                warifu.step(str(number), lambda: RESULT)

    with ThreadPoolExecutor(callers) as pool:
        list(pool.map(lambda _: client.do(warifu.Event("orders", str(uuid.uuid4())), handler), range(events)))


def asynchronous(client, callers, events, count, nested=False):
    async def effect(*_):
        return RESULT

    async def handler(grant):
        for number in range(count):
            if nested:
                await client.do(warifu.Event(f"step-{number}", grant.event.id), effect)
            else:
                await warifu.async_step(str(number), effect)

    async def caller():
        for _ in range(events // callers):
            await client.do(warifu.Event("orders", str(uuid.uuid4())), handler)

    async def main():
        await asyncio.gather(*(caller() for _ in range(callers)))

    asyncio.run(main())


def gathered(client, events, count):
    async def handler(_):
        await asyncio.gather(*(warifu.async_step(str(number), partial(asyncio.sleep, 0, RESULT)) for number in range(count)))

    for _ in range(events):
        asyncio.run(client.do(warifu.Event("orders", str(uuid.uuid4())), handler))


def cost(work):
    wall, cpu = time.perf_counter(), time.process_time()
    work()
    return time.perf_counter() - wall, time.process_time() - cpu


def compare(label, first, second):
    rounds = [(cost(first), cost(second)) for _ in range(ROUNDS)]
    wall, cpu = (statistics.median(ours[part] / theirs[part] for ours, theirs in rounds) for part in (0, 1))
    print(f"{label}: {wall:.2f} of the time, {cpu:.2f} of the client's CPU time", flush=True)


def main():
    with tempfile.TemporaryDirectory() as folder:
        server = Server(Path(folder))
        try:
            for kind, run in (warifu.Client, blocking), (warifu.AsyncClient, asynchronous):
                work = partial(run, kind(server.url, api_key=server.key, timeout=30))
                work(1, 1, 3, nested=True)  # creates the consumers
                for callers, events in (1, 40), (64, 384):
                    three = partial(work, callers, events, 3)
                    compare(f"{kind.__name__}, {callers} callers, 3 steps against claims", three, partial(three, nested=True))
                compare(f"{kind.__name__}, 100 steps against 10", partial(work, 1, 3, 100), partial(work, 1, 3, 10))
            work = partial(gathered, warifu.AsyncClient(server.url, api_key=server.key, timeout=30), 5)
            compare("AsyncClient, 100 concurrent steps against 10", partial(work, 100), partial(work, 10))
        finally:
            server.kill()


if __name__ == "__main__":
    main()
