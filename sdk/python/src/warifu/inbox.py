"""Deduplicates events in the application's own PostgreSQL transaction, on the table of `warifu inbox ddl`."""

import inspect
from collections.abc import Awaitable, Callable, Coroutine
from typing import cast

from warifu._codec import JSON, Codec, handler_codec
from warifu._databases import async_savepoint, blocking_savepoint
from warifu._event import Event
from warifu._inbox_rules import BaseInbox
from warifu._result import Result

__all__ = ["AsyncInbox", "Inbox"]


class Inbox(BaseInbox):
    """Each `database` is a psycopg connection, a SQLAlchemy session or connection, or `django.db.connection`."""

    def apply[T](self, database: object, event: Event, handler: Callable[[], T], *, codec: Codec = JSON) -> Result[T]:
        """Runs the handler if the event is new, and records it. Commit, and only then acknowledge the message.

        An exception undoes the handler's writes. So does `Reject`, whose result is returned so that you commit it.
        """
        if inspect.iscoroutinefunction(handler):
            raise TypeError("the handler is async; use AsyncInbox with an async database")

        async def call() -> T:
            return handler()

        return _finish(self._apply(blocking_savepoint(database), event, call, _codec_for(handler, codec)))

    def sweep(self, database: object, limit: int = 1000) -> int:
        """Deletes up to `limit` records that expired an hour ago by both clocks, and returns their number."""
        return _finish(self._sweep(blocking_savepoint(database), limit))


class AsyncInbox(BaseInbox):
    """`Inbox` for asyncio. Each `database` is psycopg's AsyncConnection, or SQLAlchemy's AsyncSession or AsyncConnection."""

    async def apply[T](
        self, database: object, event: Event, handler: Callable[[], Awaitable[T]], *, codec: Codec = JSON
    ) -> Result[T]:
        """Like `Inbox.apply`. A cancelled call leaves either the record with all of the handler's writes, or neither."""

        def call() -> Awaitable[T]:
            pending = handler()  # only the call tells a plain function from a lambda that returns a coroutine
            if not inspect.isawaitable(pending):
                raise TypeError("AsyncInbox needs an async handler; define it with async def")
            return pending

        return await self._apply(async_savepoint(database), event, call, _codec_for(handler, codec))

    async def sweep(self, database: object, limit: int = 1000) -> int:
        """Like `Inbox.sweep`."""
        return await self._sweep(async_savepoint(database), limit)


def _codec_for(handler: Callable[[], object], given: Codec) -> Codec:
    return handler_codec(handler) if given is JSON else given


def _finish[T](rules: Coroutine[object, None, T]) -> T:
    """Runs the rules without an event loop. They never suspend, because a blocking database and handler do not."""
    try:
        rules.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("the blocking inbox was suspended")
