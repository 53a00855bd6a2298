"""The rules of both inboxes on a real PostgreSQL, through each database library.

The inbox records an event in the same transaction as its effect. `never` is a handler that fails the test if it runs.
"""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import psycopg
import pytest
from databases import SETTINGS, SQL_ERRORS, Application, count_sessions, only
from harness import TIMEOUT, fails_with, never, until

import warifu
from warifu import digest
from warifu._inbox_rules import _check_age
from warifu.inbox import AsyncInbox, Inbox


def reject():
    raise warifu.Reject("sold out")


@pytest.mark.parametrize("value", [{"é": [1]}, None, b"\0\xff"])
def test_event_changes_the_database_once(app, event, effects, value):
    first, second = app.deliver(event, lambda: value), app.deliver(event, never)
    assert (first.value, first.replayed, second.value, second.replayed, effects()) == (value, False, value, True, 1)


def test_application_rollback_undoes_the_record(app, event, effects):
    with pytest.raises(ZeroDivisionError), app.transaction() as tx:
        tx.apply(event)
        raise ZeroDivisionError
    assert effects() == 0
    assert not app.deliver(event).replayed


@pytest.mark.parametrize("failure", ["exception", "swallowed SQL error", "coroutine"])
def test_failed_handler_leaves_nothing_even_if_the_application_commits(app, event, effects, failure):
    def fail():
        match failure:
            case "exception":
                raise ZeroDivisionError
            case "swallowed SQL error":
                with suppress(Exception):
                    tx.execute("SELECT 1 / 0")
            case "coroutine":
                return asyncio.sleep(0)

    with app.transaction() as tx:
        pytest.raises((ZeroDivisionError, TypeError, *SQL_ERRORS), tx.apply, event, fail)
    assert effects() == 0
    assert not app.deliver(event).replayed


def test_rejection_is_stored_and_handler_writes_are_undone(app, event, effects):
    for handler in reject, never:
        result = app.deliver(event, handler)
        with pytest.raises(warifu.RejectedError) as caught:
            _ = result.value
        assert (caught.value.value, effects()) == ("sold out", 0)


@pytest.mark.parametrize("first_commits", [True, False])
def test_concurrent_delivery_waits_for_the_first(app, event, effects, sql, first_commits):
    applied = threading.Event()

    def second():
        assert applied.wait(TIMEOUT)
        with Application(app.library, app.url) as other:
            return other.deliver(event)

    with ThreadPoolExecutor() as pool:
        duplicate = pool.submit(second)
        with suppress(ZeroDivisionError), app.transaction() as tx:
            tx.apply(event)
            applied.set()
            until(lambda: count_sessions(sql, "wait_event_type = 'Lock'"))
            _ = 1 / first_commits  # False raises, which rolls the transaction back
        assert (duplicate.result(TIMEOUT).replayed, effects()) == (first_commits, 1)


def test_other_content_is_a_mismatch_and_another_tenant_is_separate(app, event, effects):
    app.deliver(replace(event, digests=[digest.raw(b"a")]))
    assert app.deliver(replace(event, digests=[digest.raw(b"a"), warifu.Digest("new", b"1")]), never).replayed
    for digests in [digest.raw(b"b")], []:
        with fails_with("MISMATCH"):
            app.deliver(replace(event, digests=digests), never)
    app.deliver(event, tenant="other")
    assert effects() == 2


def test_oversized_result_is_omitted(app, event):
    assert app.deliver(event, lambda: "x" * 100, body_max=50).value == "x" * 100
    assert app.deliver(event, never).stored.omitted == "TOO_LARGE"


def test_record_without_an_outcome_is_in_doubt_and_not_run_again(app, event, sql):
    app.deliver(event)
    sql.execute("UPDATE warifu_inbox SET outcome = 0 WHERE event_id = %s", [event.id])
    with fails_with("IN_DOUBT"):
        app.deliver(event, never)


@pytest.mark.parametrize(("hours", "kind"), [(-4, "TOO_OLD"), (1, "INVALID")])
def test_event_outside_the_retention_leaves_no_record(app, event, hours, kind):
    with app.transaction() as tx, fails_with(kind):
        tx.apply(replace(event, time=datetime.now(UTC) + timedelta(hours=hours)), never)
    assert not app.deliver(replace(event, time=datetime.now(UTC))).replayed


@pytest.mark.parametrize(("database_now", "local_now"), [(10**6, 0), (0, 10**6), (-(10**6), 0)])
def test_one_wrong_clock_causes_only_a_retryable_error(database_now, local_now):
    # The event was created at time 0. One clock agrees, and the other is about 12 days ahead or behind.
    with fails_with("UNAVAILABLE"):
        _check_age(0, database_now, local_now, kept=7200)


def test_sweep_deletes_only_records_that_expired_an_hour_ago_by_both_clocks(app, event, sql, monkeypatch):
    def sweep_at_age(minutes):
        """Makes the record expire so many minutes ago, and returns how many records a sweep deletes."""
        sql.execute("UPDATE warifu_inbox SET expires_at = now() - %s WHERE event_id = %s", [timedelta(minutes=minutes), event.id])
        with app.transaction() as tx:
            return tx.wait(tx.inbox().sweep(tx.db))

    app.deliver(event)
    retention = sql.execute("SELECT expires_at - recorded_at FROM warifu_inbox WHERE event_id = %s", [event.id]).fetchone()
    assert retention == (timedelta(hours=2),)
    assert sweep_at_age(50) == 0
    with monkeypatch.context() as patch:
        # The process's clock is a day behind the database's.
        patch.setattr("warifu._inbox_rules.time", SimpleNamespace(time=lambda: time.time() - 86400))
        assert sweep_at_age(70) == 0
    assert sweep_at_age(70) == 1


@only(["psycopg autocommit", "async psycopg autocommit", "Django"])
def test_autocommit_connection_gets_a_transaction(app, event, effects):
    with app.transaction() as tx:
        pass  # the connection stays open
    pytest.raises(ZeroDivisionError, tx.apply, event, lambda: 1 / 0)
    pytest.raises(RuntimeError, tx.apply, event, lambda: tx.execute("COMMIT"))
    assert (tx.apply(event).replayed, tx.apply(event).replayed, effects()) == (False, True, 1)


@only(["psycopg", "psycopg autocommit"])
def test_pipeline_mode_works(app, event, effects):
    with app.transaction() as tx, tx.db.pipeline():
        assert [tx.apply(event).replayed for _ in range(2)] == [False, True]
    assert effects() == 1


@only(["psycopg", "async psycopg"])
def test_silent_psycopg_rollback_is_reported(app, event, effects):
    def roll_back():
        raise psycopg.Rollback

    with app.transaction() as tx, fails_with("RELEASED"):
        tx.apply(event, roll_back)
    assert effects() == 0


@pytest.mark.parametrize("kind", [Inbox, AsyncInbox])
@pytest.mark.parametrize("options", [{"redelivery_window": 0}, {"retention": 1}, {"table": "a; b"}, {"tenant": "a b"}])
def test_invalid_settings_are_refused(kind, options):
    pytest.raises(ValueError, kind, **SETTINGS | options)
