"""Runs one async handler with either client. With the blocking one, it never suspends."""

import asyncio

import warifu


class Blocking:
    client_class = warifu.Client

    def __init__(self, url="http://127.0.0.1:1", key="unused", **options):
        """The default address is for the test double, which never connects."""
        self.client = self.client_class(url, api_key=key, **options)

    def do(self, event, handler, **options):
        return self.client.do(event, lambda _: _finish(handler()), **options)

    async def step(self, name, function, **options):
        return warifu.step(name, function, **options)

    def close(self):
        self.client.close()


class Async(Blocking):
    client_class = warifu.AsyncClient

    def do(self, event, handler, **options):
        return asyncio.run(self.client.do(event, lambda _: handler(), **options))

    async def step(self, name, function, **options):
        async def later():
            await asyncio.sleep(0)
            return function()

        return await warifu.async_step(name, later, **options)

    def close(self):
        asyncio.run(self.client.close())


def _finish(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the blocking handler was suspended")


def fail(error):
    raise error
