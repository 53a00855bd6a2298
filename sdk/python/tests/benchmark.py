"""Compares a serial `do` with a bare Claim and Complete through urllib3. `make python-bench` runs it."""

import asyncio
import statistics
import sys
import time
import uuid
from pathlib import Path
from tempfile import TemporaryDirectory

import urllib3
from harness import Server

import warifu

ROUNDS, EVENTS, TARGET = 15, 300, 1.5  # TARGET is the largest allowed ratio to the time of the bare requests


def contenders(server):
    pool = urllib3.PoolManager(retries=False, timeout=5)
    client, async_client = warifu.Client(server.url, api_key=server.key), warifu.AsyncClient(server.url, api_key=server.key)

    def post(method, body):
        url = f"{server.url}/warifu.v1.ClaimService/{method}"
        return pool.request("POST", url, json=body, headers={"Authorization": f"Bearer {server.key}"}).json()

    def bare(ids):
        for event_id in ids:
            identity = {"consumer": "bench", "eventId": event_id, "attemptId": str(uuid.uuid4())}
            fence = post("Claim", identity)["grant"]["fence"]
            completion = {"outcome": "SUCCEEDED", "result": "Im9rIg==", "contentType": "application/json"}
            assert post("Complete", identity | {"fence": fence, "completion": completion})["accepted"]

    def blocking(ids):
        for event_id in ids:
            assert not client.do(warifu.Event("bench", event_id), lambda _: "ok").replayed

    async def handler(_):
        return "ok"

    async def with_asyncio(ids):
        for event_id in ids:
            assert not (await async_client.do(warifu.Event("bench", event_id), handler)).replayed

    return {"two bare requests": bare, "Client.do": blocking, "AsyncClient.do": lambda ids: asyncio.run(with_asyncio(ids))}


def measure(run):
    ids = [str(uuid.uuid4()) for _ in range(EVENTS)]
    wall, cpu = time.perf_counter(), time.process_time()
    run(ids)
    return {"time": (time.perf_counter() - wall) / EVENTS, "client CPU": (time.process_time() - cpu) / EVENTS}


def main():
    with TemporaryDirectory() as directory:
        server = Server(Path(directory))
        try:
            runs = contenders(server)
            rounds = [{name: measure(run) for name, run in runs.items()} for _ in range(1 + ROUNDS)][1:]  # drops the warm-up
        finally:
            server.kill()
    missed = False
    for name in runs:
        for metric in "time", "client CPU":
            ratio = statistics.median(row[name][metric] / row["two bare requests"][metric] for row in rounds)
            print(f"{name:18} {metric:10} {statistics.median(row[name][metric] for row in rounds) * 1e6:6.0f} µs  {ratio:.2f}")
            missed = missed or (metric == "time" and ratio > TARGET)
    sys.exit(f"a time exceeds {TARGET} times that of two bare requests" if missed else None)


if __name__ == "__main__":
    main()
