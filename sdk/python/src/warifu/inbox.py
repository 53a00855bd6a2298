"""Deduplicates events in the application's own PostgreSQL transaction, on the table of `warifu inbox ddl`."""

import inspect
from collections.abc import Awaitable, Callable, Iterable
from typing import cast

from warifu._batch import Entry, Item, checked_events, item_codec
from warifu._codec import JSON, Codec, handler_codec
from warifu._databases import async_savepoint, blocking_savepoint
from warifu._event import Event
from warifu._flow import run_without_loop
from warifu._inbox_rules import BaseInbox
from warifu._result import Result

__all__ = ["AsyncInbox", "Inbox"]


class Inbox(BaseInbox):
    """Each `database` is a psycopg connection, a SQLAlchemy session or connection, or `django.db.connection`."""

    def apply[T](self, database: object, event: Event, handler: Callable[[], T], *, codec: Codec = JSON) -> Result[T]:
        """Runs the handler if the event is new, and records it. Commit, and only then acknowledge the message.

        An exception undoes the handler's writes. So does `Reject`, whose result is returned so that you commit it.
        """
        _refuse_async(handler)

        async def call() -> T:
            return handler()

        return run_without_loop(self._apply(blocking_savepoint(database), event, call, _codec_for(handler, codec)))

    def apply_batch[T](
        self, database: object, events: Iterable[Event], handler: Callable[[list[Item[T]]], None], *, codec: Codec | None = None
    ) -> list[Entry[T]]:
        """Records the events together, and gives the handler an item for each new one. It must complete or fail each.

        Returns what `apply` would have returned or raised for each event, in order. Commit, and only then pass each entry
        to `disposition`. Unless the handler completes every item, its writes are undone, and it runs again with fewer.
        After a deadlock, a serialization failure or the loss of the transaction, this raises, and no event has taken effect.
        """
        _refuse_async(handler)
        listed = checked_events(events, handler)

        async def call(items: list[Item[T]]) -> object:
            return cast(Callable[..., object], handler)(items)  # it may return unfinished work by mistake

        return run_without_loop(self._apply_batch(blocking_savepoint(database), listed, call, codec or item_codec(handler)))

    def sweep(self, database: object, limit: int = 1000) -> int:
        """Deletes up to `limit` records that expired an hour ago by both clocks, and returns their number."""
        return run_without_loop(self._sweep(blocking_savepoint(database), limit))


class AsyncInbox(BaseInbox):
    """`Inbox` for asyncio. Each `database` is psycopg's AsyncConnection, or SQLAlchemy's AsyncSession or AsyncConnection."""

    async def apply[T](
        self, database: object, event: Event, handler: Callable[[], Awaitable[T]], *, codec: Codec = JSON
    ) -> Result[T]:
        """Like `Inbox.apply`. A cancelled call leaves either the record with all of the handler's writes, or neither."""
        return await self._apply(async_savepoint(database), event, lambda: _awaitable(handler()), _codec_for(handler, codec))

    async def apply_batch[T](
        self,
        database: object,
        events: Iterable[Event],
        handler: Callable[[list[Item[T]]], Awaitable[None]],
        *,
        codec: Codec | None = None,
    ) -> list[Entry[T]]:
        """Like `Inbox.apply_batch`. A cancelled call leaves each record with all of its event's writes, or neither."""
        savepoint, listed = async_savepoint(database), checked_events(events, handler)
        return await self._apply_batch(savepoint, listed, lambda items: _awaitable(handler(items)), codec or item_codec(handler))

    async def sweep(self, database: object, limit: int = 1000) -> int:
        """Like `Inbox.sweep`."""
        return await self._sweep(async_savepoint(database), limit)


def _refuse_async(handler: object) -> None:
    if inspect.iscoroutinefunction(handler):
        raise TypeError("the handler is async; use AsyncInbox with an async database")


def _awaitable[T](pending: Awaitable[T]) -> Awaitable[T]:
    """Only its call tells a plain function from a lambda that returns a coroutine."""
    if not inspect.isawaitable(pending):
        raise TypeError("AsyncInbox needs an async handler; define it with async def")
    return pending


def _codec_for(handler: Callable[[], object], given: Codec) -> Codec:
    return handler_codec(handler) if given is JSON else given
