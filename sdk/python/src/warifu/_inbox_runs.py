"""Runs an inbox's batch handler, each time in a savepoint of its own, until every event has ended."""

import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from warifu import _batch
from warifu._batch import Entry, Item, Reports
from warifu._codec import Codec
from warifu._databases import Block, Savepoint
from warifu._errors import Retryable, WarifuError, handler_failure
from warifu._inbox_guard import guard, is_intact
from warifu._inbox_plan import Plan
from warifu._inbox_session import expiring_on_error
from warifu._result import Result, check_finished
from warifu._transactions import inbox_handler

_RETRY_TRANSACTION = ("40001", "40P01")  # the SQLSTATEs of a serialization failure and a deadlock
# The exception undoes SET CONSTRAINTS, so the caller's constraints stay deferred, and the commit checks them again.
_CHECK_DEFERRED = "DO $$ BEGIN SET CONSTRAINTS ALL IMMEDIATE; RAISE SQLSTATE 'WF000'; EXCEPTION WHEN SQLSTATE 'WF000' THEN END $$"


class _ItemsFailed(Exception):
    """Rolls a run back whose handler has returned."""


@dataclass
class _Run[T]:
    indexes: Sequence[int]
    reports: dict[int, Entry[T]] = field(default_factory=dict)
    failures: dict[int, Entry[T]] = field(default_factory=dict)  # the errors and rejections of single items that are trusted
    raised: Exception | None = None  # what this module has raised to roll the run back
    checking: bool = False  # the handler has succeeded, but its writes have not passed the deferred constraints


class Runner[T]:
    def __init__(self, savepoint: Savepoint, handler: Callable[[list[Item[T]]], Awaitable[object]], codec: Codec) -> None:
        self._savepoint, self._handler, self._codec = savepoint, handler, codec
        self._checks_deferred = True
        self._earlier = sys.exception()  # the caller may be retrying inside an except block

    async def run_all(self, block: Block, plan: Plan[T]) -> None:
        """Raises if the caller must retry its transaction."""
        while indexes := plan.next_run():
            run: _Run[T] = _Run(indexes)
            if (error := await self._try(block, plan, run)) is None:
                plan.complete(run.reports)
                continue
            errors = [] if isinstance(error, _ItemsFailed) else [error]
            errors += (report for report in run.reports.values() if isinstance(report, Exception))
            for one in errors:
                if _needs_new_transaction(one, self._earlier):
                    raise own_error(one)
            if not await is_intact(block):
                raise own_error(errors[0]) if errors else RuntimeError("the transaction has ended inside the handler")
            if run.checking and not await self._passes_deferred():
                self._checks_deferred = False  # the caller's own writes violate one, which it may yet correct
            elif run.failures and error is run.raised:  # otherwise the handler has tried to end the transaction
                plan.exclude(indexes, run.failures)
            elif len(indexes) == 1 or _is_outage(error):
                plan.exclude(indexes, dict.fromkeys(indexes, _batch.rejected_or(own_error(error))))
            else:
                plan.split(indexes)

    async def _try(self, outer: Block, plan: Plan[T], run: _Run[T]) -> Exception | None:
        """Returns the exception with which the run was rolled back, if any."""
        try:
            with expiring_on_error(outer.session):
                async with self._savepoint() as block, guard(block):
                    await self._handle(block, plan, run)
                    if self._checks_deferred:
                        run.checking = True
                        await block.query(_CHECK_DEFERRED, {})
                        run.checking = False
                    return None
                raise Retryable("the handler rolled its transaction back")  # psycopg.Rollback ends a block silently
        except Exception as error:
            return error

    async def _handle(self, block: Block, plan: Plan[T], run: _Run[T]) -> None:
        """Raises unless the handler has completed every item."""
        reports: Reports[T] = Reports(self._codec)
        try:
            with inbox_handler():
                check_finished(await self._handler([Item(index, plan.events[index], reports) for index in run.indexes]))
        except Exception as error:
            run.raised = error
        run.reports = reports.take()
        for index in run.indexes:
            report = run.reports.get(index)
            if isinstance(report, Result):
                if report.stored.outcome == "REJECTED":
                    run.failures[index] = report
            elif report is not None:
                run.failures[index] = own_error(report)
            elif run.raised is None:
                run.failures[index] = _batch.unreported()
        if run.failures and run.raised is None:
            run.raised = _ItemsFailed()
        if len(run.failures) > 1 and not await is_intact(block):  # one SQL error has failed all later statements
            run.failures = {}
        if run.raised is not None:
            raise run.raised

    async def _passes_deferred(self) -> bool:
        try:
            async with self._savepoint() as block:
                await block.query(_CHECK_DEFERRED, {})
        except Exception as error:
            if _needs_new_transaction(error, self._earlier):
                raise
            return False
        return True


def own_error(error: Exception) -> Exception:
    """Returns what a handler's exception means for its event."""
    return handler_failure(error, released=isinstance(error, Retryable)) if isinstance(error, WarifuError | Retryable) else error


def _is_outage(error: Exception) -> bool:
    return isinstance(error, WarifuError) and error.kind == "UNAVAILABLE"


def _needs_new_transaction(error: BaseException | None, earlier: BaseException | None) -> bool:
    """Libraries and handlers wrap the driver's error. psycopg2 calls the SQLSTATE `pgcode`."""
    seen = {id(earlier)}
    while error is not None and id(error) not in seen:
        if getattr(error, "sqlstate", None) in _RETRY_TRANSACTION or getattr(error, "pgcode", None) in _RETRY_TRANSACTION:
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False
