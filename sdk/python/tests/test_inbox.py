"""The inbox on a real PostgreSQL, through each database library.

The inbox records an event in the same transaction as its effect. `never` is a handler that fails the test if it runs.
"""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import django
import django.db
import psycopg
import pytest
import sqlalchemy
from django.conf import settings
from harness import TIMEOUT, fails_with, never, until
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

import warifu
from warifu import digest
from warifu.inbox import Inbox, _check_age

inbox = Inbox(redelivery_window=3600)  # records are retained for twice as long


class Base(DeclarativeBase): ...


class Effect(Base):
    __tablename__ = "effects"
    id: Mapped[str] = mapped_column(primary_key=True)


@pytest.fixture(scope="session")
def engine(database_url):
    parts = psycopg.conninfo.conninfo_to_dict(database_url)
    options = {name.upper(): parts.get(name, "") for name in ("user", "password", "host", "port")}
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": parts["dbname"], **options}})
    django.setup()
    return sqlalchemy.create_engine(
        sqlalchemy.make_url(database_url).set(drivername="postgresql+psycopg"), poolclass=sqlalchemy.NullPool
    )


@pytest.fixture(params=["psycopg", "SQLAlchemy session", "SQLAlchemy connection", "Django"])
def transaction(request, database_url, engine):
    """Opens the application's transaction, which commits unless its block raises."""

    @contextmanager
    def begin():
        match request.param:
            case "psycopg":
                with psycopg.connect(database_url, row_factory=dict_row) as connection:
                    yield SimpleNamespace(db=connection, execute=connection.execute, commit=connection.commit)
            case "SQLAlchemy session":
                with Session(engine) as session, session.begin():
                    yield SimpleNamespace(
                        db=session, execute=lambda sql: session.execute(sqlalchemy.text(sql)), commit=session.commit
                    )
            case "SQLAlchemy connection":
                with engine.begin() as connection:
                    yield SimpleNamespace(db=connection, execute=connection.exec_driver_sql, commit=connection.commit)
            case "Django":
                try:
                    with django.db.transaction.atomic(), django.db.connection.cursor() as cursor:
                        yield SimpleNamespace(
                            db=django.db.connection, execute=cursor.execute, commit=django.db.transaction.commit
                        )
                finally:
                    django.db.connection.close()

    return begin


@pytest.fixture
def sql(database_url):
    with psycopg.connect(database_url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def effects(sql, event):
    return lambda: sql.execute("SELECT count(*) FROM effects WHERE id = %s", [event.id]).fetchone()[0]


def apply(tx, event, then=lambda: "done", inbox=inbox):
    """Applies the event with a handler that inserts one effect and returns `then()`."""

    def handler():
        tx.execute(f"INSERT INTO effects VALUES ('{event.id}')")
        return then()

    return inbox.apply(tx.db, event, handler)


def deliver(transaction, event, *args, **options):
    with transaction() as tx:
        return apply(tx, event, *args, **options)


def reject():
    raise warifu.Reject("sold out")


@pytest.mark.parametrize("value", [{"é": [1]}, None, b"\0\xff"])
def test_event_changes_the_database_once(transaction, event, effects, value):
    first, second = deliver(transaction, event, lambda: value), deliver(transaction, event, never)
    assert (first.value, first.replayed, second.value, second.replayed, effects()) == (value, False, value, True, 1)


def test_application_rollback_undoes_the_record(transaction, event, effects):
    with pytest.raises(ZeroDivisionError), transaction() as tx:
        apply(tx, event)
        raise ZeroDivisionError
    assert effects() == 0
    assert not deliver(transaction, event).replayed


@pytest.mark.parametrize("failure", ["exception", "swallowed SQL error", "commit", "coroutine"])
def test_failed_handler_leaves_nothing_even_if_the_application_commits(transaction, event, effects, failure):
    def fail():
        match failure:
            case "exception":
                raise ZeroDivisionError
            case "swallowed SQL error":
                with suppress(Exception):
                    tx.execute("SELECT 1 / 0")
            case "commit":
                tx.commit()
            case "coroutine":
                return asyncio.sleep(0)

    failures = []
    with suppress(sqlalchemy.exc.InvalidRequestError), transaction() as tx:  # a refused commit ends SQLAlchemy's transaction
        try:
            apply(tx, event, fail)
        except Exception as error:
            failures.append(error)
    assert (len(failures), effects()) == (1, 0)
    assert not deliver(transaction, event).replayed


def test_rejection_is_stored_and_handler_writes_are_undone(transaction, event, effects):
    for handler in reject, never:
        result = deliver(transaction, event, handler)
        with pytest.raises(warifu.RejectedError) as caught:
            _ = result.value
        assert (caught.value.value, effects()) == ("sold out", 0)


@pytest.mark.parametrize("first_commits", [True, False])
def test_concurrent_delivery_waits_for_the_first(transaction, event, effects, sql, first_commits):
    applied = threading.Event()

    def second():
        assert applied.wait(TIMEOUT)
        return deliver(transaction, event)

    with ThreadPoolExecutor() as pool:
        duplicate = pool.submit(second)
        with suppress(ZeroDivisionError), transaction() as tx:
            apply(tx, event)
            applied.set()
            waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()"
            until(lambda: sql.execute(waiting).fetchone())
            _ = 1 / first_commits  # False raises, which rolls the transaction back
        assert (duplicate.result(TIMEOUT).replayed, effects()) == (first_commits, 1)


def test_other_content_is_a_mismatch_and_another_tenant_is_separate(transaction, event, effects):
    deliver(transaction, replace(event, digests=[digest.raw(b"a")]))
    assert deliver(transaction, replace(event, digests=[digest.raw(b"a"), warifu.Digest("new", b"1")]), never).replayed
    for digests in [digest.raw(b"b")], []:
        with fails_with("MISMATCH"):
            deliver(transaction, replace(event, digests=digests), never)
    deliver(transaction, event, inbox=replace(inbox, tenant="other"))
    assert effects() == 2


def test_oversized_result_is_omitted(transaction, event):
    assert deliver(transaction, event, lambda: "x" * 100, inbox=replace(inbox, body_max=50)).value == "x" * 100
    assert deliver(transaction, event, never).stored.omitted == "TOO_LARGE"


def test_record_without_an_outcome_is_in_doubt_and_not_run_again(transaction, event, sql):
    deliver(transaction, event)
    sql.execute("UPDATE warifu_inbox SET outcome = 0 WHERE event_id = %s", [event.id])
    with fails_with("IN_DOUBT"):
        deliver(transaction, event, never)


@pytest.mark.parametrize(("hours", "kind"), [(-4, "TOO_OLD"), (1, "INVALID")])
def test_event_outside_the_retention_leaves_no_record(transaction, event, hours, kind):
    with transaction() as tx, fails_with(kind):
        apply(tx, replace(event, time=datetime.now(UTC) + timedelta(hours=hours)), never)
    assert not deliver(transaction, replace(event, time=datetime.now(UTC))).replayed


@pytest.mark.parametrize(("database_now", "local_now"), [(10**6, 0), (0, 10**6), (-(10**6), 0)])
def test_one_wrong_clock_causes_only_a_retryable_error(database_now, local_now):
    # The event was created at time 0. One clock agrees, and the other is about 12 days ahead or behind.
    with fails_with("UNAVAILABLE"):
        _check_age(0, database_now, local_now, kept=7200)


def test_sweep_deletes_only_records_that_expired_an_hour_ago_by_both_clocks(transaction, event, sql, monkeypatch):
    def sweep_at_age(minutes):
        """Makes the record expire so many minutes ago, and returns how many records a sweep deletes."""
        sql.execute("UPDATE warifu_inbox SET expires_at = now() - %s WHERE event_id = %s", [timedelta(minutes=minutes), event.id])
        with transaction() as tx:
            return inbox.sweep(tx.db)

    deliver(transaction, event)
    retention = sql.execute("SELECT expires_at - recorded_at FROM warifu_inbox WHERE event_id = %s", [event.id]).fetchone()
    assert retention == (timedelta(hours=2),)
    assert sweep_at_age(50) == 0
    with monkeypatch.context() as patch:
        # The process's clock is a day behind the database's.
        patch.setattr("warifu.inbox.time", SimpleNamespace(time=lambda: time.time() - 86400))
        assert sweep_at_age(70) == 0
    assert sweep_at_age(70) == 1


def test_autocommit_connection_gets_a_transaction(sql, event, effects):
    tx = SimpleNamespace(db=sql, execute=sql.execute)
    pytest.raises(ZeroDivisionError, apply, tx, event, lambda: 1 / 0)
    assert (apply(tx, event).replayed, apply(tx, event).replayed, effects()) == (False, True, 1)


def test_silent_psycopg_rollback_is_reported(sql, event, effects):
    def roll_back():
        raise psycopg.Rollback

    with fails_with("RELEASED"):
        apply(SimpleNamespace(db=sql, execute=sql.execute), event, roll_back)
    assert effects() == 0


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_async_session_works_through_run_sync(engine, event, effects, driver):
    async def deliver():
        url = engine.url.set(drivername=f"postgresql+{driver}", query={})
        async with AsyncSession(create_async_engine(url, poolclass=sqlalchemy.NullPool)) as session, session.begin():
            pytest.raises(TypeError, inbox.apply, session, event, never)
            return await session.run_sync(lambda db: inbox.apply(db, event, lambda: db.add(Effect(id=event.id))))

    assert ([asyncio.run(deliver()).replayed for _ in range(2)], effects()) == ([False, True], 1)


@pytest.mark.parametrize("options", [{"redelivery_window": 0}, {"retention": 1}, {"table": "a; b"}, {"tenant": "a b"}])
def test_invalid_settings_are_refused(options):
    pytest.raises(ValueError, replace, inbox, **options)
