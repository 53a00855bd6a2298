"""Charges orders. Reads WARIFU_URL and WARIFU_API_KEY, and stops on SIGTERM or at the end of its input."""

import argparse
import asyncio
import logging
import signal
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import warifu

from worker import broker
from worker.health import Health
from worker.payments import ORDER, Payments

CONCURRENCY = 16

log = logging.getLogger("worker")


def parse_flags() -> argparse.Namespace:
    flags = argparse.ArgumentParser("worker", description=__doc__)
    flags.add_argument("provider", help="the payment provider's URL")
    flags.add_argument("--handler-timeout", type=float, default=20, metavar="SECONDS")
    # Keep it above the handler timeout, and 10 s below the supervisor's stop timeout.
    flags.add_argument("--drain-timeout", type=float, default=25, metavar="SECONDS")
    flags.add_argument("--recovery-delay", type=float, default=300, metavar="SECONDS")
    flags.add_argument("--health-host", default="127.0.0.1")
    flags.add_argument("--health-port", type=int, default=8081)
    return flags.parse_args()


async def main(flags: argparse.Namespace) -> None:
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(2 * CONCURRENCY))  # for the provider's blocking calls
    client, health = warifu.AsyncClient(), Health()
    payments = Payments(flags.provider, flags.handler_timeout, CONCURRENCY)
    recovery = warifu.Recovery(flags.recovery_delay, payments.find)

    async def deliver(message: broker.Message) -> warifu.Disposition:
        async def handler(grant: warifu.Grant) -> bytes:
            with health.watch(flags.handler_timeout):
                return await asyncio.wait_for(payments.charge(message.body, grant), flags.handler_timeout)

        try:
            event = warifu.Event("payments", message.id, [ORDER.digest(message.body)], message.time)
            return warifu.disposition(await client.do(event, handler, recovery=recovery))
        except Exception as error:
            log.warning("%s: %s", message.id, error, exc_info=not isinstance(error, warifu.WarifuError))
            return warifu.disposition(error)

    probes = await asyncio.start_server(health.respond, flags.health_host, flags.health_port)
    running: set[asyncio.Task[None]] = set()
    fetching = asyncio.create_task(fetch(deliver, running))
    for stop in signal.SIGTERM, signal.SIGINT:
        loop.add_signal_handler(stop, fetching.cancel)
    print("health check on port", probes.sockets[0].getsockname()[1], flush=True)
    try:
        with suppress(asyncio.CancelledError):
            await fetching
    finally:
        await drain(running, flags.drain_timeout)
        await client.close()


async def fetch(
    deliver: Callable[[broker.Message], Awaitable[warifu.Disposition]], running: set[asyncio.Task[None]]
) -> None:
    async def handle(message: broker.Message) -> None:
        broker.settle(message, await deliver(message))

    async for message in broker.receive():
        task = asyncio.create_task(handle(message))
        running.add(task)
        task.add_done_callback(running.discard)
        if len(running) >= CONCURRENCY:
            await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)


async def drain(running: set[asyncio.Task[None]], timeout: float) -> None:
    """Lets deliveries finish, and cancels the rest. The broker redelivers those."""
    if running:
        await asyncio.wait(running, timeout=timeout)
    if running:
        log.error("the shutdown interrupts %d deliveries", len(running))
        for task in running:
            task.cancel()
        await asyncio.wait(running, timeout=1)


if __name__ == "__main__":
    logging.basicConfig()
    asyncio.run(main(parse_flags()))
