"""Refuses a delivery inside the caller's database transaction. It never imports Django first.

A rollback would undo the handler's writes, but not the completion, so duplicates would get the result of a lost effect.
"""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from warifu._errors import WarifuError

# A task that a handler starts keeps a copy of the context, so the handler's end must change the value itself.
_inbox_handlers: ContextVar[list[str]] = ContextVar("warifu_inbox_handlers")


@contextmanager
def inbox_handler() -> Iterator[None]:
    """Surrounds an inbox's handler, which runs in a transaction with any database library."""
    running = ["an inbox's transaction"]
    token = _inbox_handlers.set(running)
    try:
        yield
    finally:
        running.clear()
        _inbox_handlers.reset(token)


def refuse_transaction() -> None:
    """Raises IN_TRANSACTION if a transaction is known to be open."""
    if running := _inbox_handlers.get(None):
        raise _refusal(running[0])
    if "django.db" in sys.modules:
        _refuse_django_transaction()


async def refuse_transaction_async() -> None:
    """Under `async_to_sync`, Django runs the handler's queries on the waiting thread, so that one is checked too."""
    refuse_transaction()
    if "django.db" not in sys.modules:
        return
    from asgiref.sync import AsyncToSync

    if waiting_thread := getattr(AsyncToSync.executors, "current", None):
        try:
            checked = waiting_thread.submit(_refuse_django_transaction)
        except RuntimeError:  # the thread no longer waits, or it runs this event loop
            return
        await asyncio.wrap_future(checked)


def _refuse_django_transaction() -> None:
    from django.conf import settings
    from django.db import connections

    if not settings.configured:
        return
    autocommit = {alias: database.get("AUTOCOMMIT", True) for alias, database in connections.settings.items()}
    for connection in connections.all(initialized_only=True):
        # Like atomic(durable=True), it ignores the blocks in which TestCase and pytest-django wrap a test.
        if not all(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks):
            raise _refusal(f"an atomic block or ATOMIC_REQUESTS of Django's database {connection.alias!r}")
        if connection.connection is not None:  # otherwise the handler would connect with the settings
            autocommit[connection.alias] = connection.autocommit or connection.in_atomic_block
    for alias, commits in autocommit.items():
        if not commits:
            raise _refusal(f"a transaction of Django's database {alias!r}, whose autocommit is off")


def _refusal(transaction: str) -> WarifuError:
    return WarifuError(
        "IN_TRANSACTION",
        f"the call is inside {transaction}, and a rollback would undo the writes of a completed event. "
        "Use warifu.inbox.Inbox for writes to that database. If the effect is elsewhere, pass outside_transaction=True",
    )
