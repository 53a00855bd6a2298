"""Compares an inbox's batch with a plain insert, and `do_batch` with concurrent calls of `do`.

It needs WARIFU_BINARY and WARIFU_TEST_POSTGRES. Its arguments select "inbox" or "service"; the default is both.
"""

import asyncio
import random
import statistics
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
from harness import ENV, Server, setting

import warifu
from warifu.inbox import Inbox

SIZES, PAIRS, DUPLICATES, TARGET = (10, 500, 5000), 5, 0.1, 0.5
INSERT = "INSERT INTO {} SELECT * FROM unnest(%s::TEXT[], %s::TEXT[], %s::INT8[])"


def batches(size, count):
    """Returns batches of rows, of which a tenth repeat rows of the batch before. The first batch only warms up."""
    made, repeated = [], round(size * DUPLICATES)
    for _ in range(count + 1):
        rows = random.sample(made[-1], repeated) if made else []
        rows += [(str(uuid.uuid4()), f"account-{n % 100}", random.randrange(10**6)) for n in range(size - len(rows))]
        made.append(random.sample(rows, size))
    return made


def events_of(rows):
    return [warifu.Event("ledger", row[0], [warifu.digest.raw(repr(row).encode())]) for row in rows]


def rate(deliver, size, count):
    """Returns events per second. Like the rows, the events and their digests are made before the clock starts."""
    first, *rest = [(rows, events_of(rows)) for rows in batches(size, count)]
    deliver(*first)
    started = time.perf_counter()
    for rows, events in rest:
        deliver(rows, events)
    return size * count / (time.perf_counter() - started)


def compare(name, size, count, batched, baseline):
    sides, rates = [batched, baseline], {batched: [], baseline: []}
    for _ in range(PAIRS):
        sides.reverse()  # neither side always goes first
        for side in sides:
            rates[side].append(rate(side, size, count))
    ratios = [ours / theirs for ours, theirs in zip(*rates.values(), strict=True)]
    ours, theirs, ratio = map(statistics.median, (*rates.values(), ratios))
    print(f"{name:12} {size:5} {ours:9.0f} {theirs:9.0f} {ratio:6.2f}  {min(ratios):.2f}-{max(ratios):.2f}", flush=True)
    return ratio


def check(entries):
    assert all(isinstance(entry, warifu.Result) for entry in entries), entries


def compare_inbox():
    inbox, schema = Inbox(redelivery_window=3600), f"benchmark_{uuid.uuid4().hex}"

    def plain(rows, _):
        with db.transaction():
            db.execute(INSERT.format("plain") + " ON CONFLICT DO NOTHING", list(map(list, zip(*rows, strict=True))))

    def batched(rows, events):
        def handler(items):
            db.execute(INSERT.format("ledger"), list(map(list, zip(*(rows[item.index] for item in items), strict=True))))
            for item in items:
                item.complete()

        with db.transaction():
            entries = inbox.apply_batch(db, events, handler)
        check(entries)

    with psycopg.connect(setting("WARIFU_TEST_POSTGRES"), autocommit=True) as db:
        db.execute(f"CREATE SCHEMA {schema}; SET search_path = {schema}")
        try:
            db.execute(subprocess.check_output([setting("WARIFU_BINARY"), "inbox", "ddl", "--dialect", "postgres"], env=ENV))
            for table in "plain", "ledger":
                db.execute(f"CREATE TABLE {table} (id TEXT PRIMARY KEY, account TEXT, amount BIGINT)")
            return {size: compare("Inbox", size, min(200, 20_000 // size), batched, plain) for size in SIZES}
        finally:
            db.execute(f"DROP SCHEMA {schema} CASCADE")


def complete_all(items):
    for item in items:
        item.complete()


def compare_service(server):
    async def concurrently(events):
        return await asyncio.gather(*(async_client.do(event, lambda _: None) for event in events))

    client, async_client = (kind(server.url, api_key=server.key, timeout=60) for kind in (warifu.Client, warifu.AsyncClient))
    with client, asyncio.Runner() as runner, ThreadPoolExecutor(500) as pool:
        for size in SIZES:
            count = max(1, min(50, 2000 // size))
            compare(
                "Client",
                size,
                count,
                lambda _, events: check(client.do_batch(events, complete_all)),
                lambda _, events: check(pool.map(partial(client.do, handler=lambda _: None), events)),
            )
            compare(
                "AsyncClient",
                size,
                count,
                lambda _, events: check(runner.run(async_client.do_batch(events, complete_all))),
                lambda _, events: check(runner.run(concurrently(events))),
            )
        runner.run(async_client.close())


def main():
    parts = sys.argv[1:] or ["inbox", "service"]
    if unknown := set(parts) - {"inbox", "service"}:
        sys.exit(f"unknown benchmarks: {', '.join(unknown)}; choose inbox or service")
    print(f"{'batch of':12} {'size':>5} {'events/s':>9} {'baseline':>9} {'ratio':>6}  range")
    missed = "inbox" in parts and compare_inbox()[500] < TARGET
    if "service" in parts:
        with TemporaryDirectory() as directory:
            server = Server(Path(directory))
            try:
                compare_service(server)
            finally:
                server.kill()
    sys.exit(f"an inbox's batch of 500 is below {TARGET} times the plain insert's rate" if missed else None)


if __name__ == "__main__":
    main()
