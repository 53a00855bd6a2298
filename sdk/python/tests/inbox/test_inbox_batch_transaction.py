"""An inbox's batch among SQL errors, concurrent transactions, cancellations and handlers that end the transaction."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import psycopg
import pytest
import sqlalchemy
from databases import SESSIONS, SETTINGS, SQL_ERRORS, Application, Base, count_sessions, only
from harness import TIMEOUT, Script, name_of, never, summary, until
from sqlalchemy.orm import Mapped, mapped_column
from test_inbox_async import CancelAt, insert
from test_inbox_transaction import ENDINGS

from warifu import Reject, Retryable
from warifu.inbox import Inbox

EACH_KIND = ["psycopg", "Django", "SQLAlchemy session psycopg2", "async psycopg", "async SQLAlchemy session asyncpg"]


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[str] = mapped_column(primary_key=True)
    balance: Mapped[int]
    parent: Mapped[str | None]


@pytest.fixture(autouse=True)
def accounts(sql):
    sql.execute("""CREATE TABLE IF NOT EXISTS accounts
      (id TEXT PRIMARY KEY, balance INT CHECK (balance >= 0), parent TEXT REFERENCES accounts INITIALLY DEFERRED)""")
    sql.execute("DELETE FROM accounts")


def failed(entries):
    return [index for index, entry in enumerate(entries) if isinstance(entry, SQL_ERRORS)]


@only(EACH_KIND)
@pytest.mark.parametrize("reaction", ["raise", "fail", "reject", "ignore"])
def test_sql_error_affects_only_its_event(app, events, committed, reaction):
    def handler(items):
        for item in items:
            try:
                tx.execute(f"SELECT 1 / {int(name_of(item) != 'b')}")
            except SQL_ERRORS as error:
                if reaction == "raise":
                    raise
                if reaction != "ignore":
                    item.fail(error if reaction == "fail" else Reject())
            item.complete()

    with app.transaction() as tx:
        entries = tx.apply_batch(events("a b c d"), handler)
    assert (failed(entries), committed()) == ([] if reaction == "reject" else [1], "acd")


@only(["psycopg"])
def test_pipeline_mode_works(app, events, committed):
    def handler(items):
        for item in items:
            tx.execute(f"SELECT 1 / {int(name_of(item) != 'b')}")
            item.complete()

    with app.transaction() as tx, tx.db.pipeline():
        entries = tx.apply_batch(events("a b c"), handler)
    assert (failed(entries), committed()) == ([1], "ac")


@only(EACH_KIND)
def test_deferred_constraint_fails_only_its_event_and_stays_deferred(app, events, committed):
    def handler(items):
        for item in items:
            tx.execute(f"INSERT INTO accounts VALUES ('{name_of(item)}', 0, {"'missing'" if name_of(item) == 'b' else 'NULL'})")
            item.complete()

    with app.transaction() as tx:
        entries = tx.apply_batch(events("a b c"), handler)
        tx.execute("INSERT INTO accounts VALUES ('child', 0, 'later')")
        tx.execute("INSERT INTO accounts VALUES ('later', 0)")
    assert (failed(entries), committed()) == ([1], "ac")


@only(["psycopg"])
def test_callers_own_deferred_violation_fails_no_event(app, events, committed):
    with app.transaction() as tx:
        tx.execute("INSERT INTO accounts VALUES ('child', 0, 'later')")
        entries = tx.apply_batch(events("a b"), Script())
        tx.execute("INSERT INTO accounts VALUES ('later', 0)")
    assert (summary(entries), committed()) == ("ran ran", "ab")


@only(EACH_KIND)
@pytest.mark.parametrize(("sqlstate", "reported"), [("40001", False), ("40P01", True)])
def test_deadlock_or_serialization_failure_raises_without_a_split(app, events, committed, sqlstate, reported):
    script = Script()

    def handler(items):
        try:
            tx.execute(f"DO $$ BEGIN RAISE SQLSTATE '{sqlstate}'; END $$")
        except SQL_ERRORS as error:
            if reported:
                items[0].fail(error)
            script(items)
            if not reported:
                raise

    with app.transaction() as tx:
        pytest.raises(SQL_ERRORS, tx.apply_batch, events("a b"), handler)
    assert (script.runs, committed()) == (["ab"], "")


@only(["psycopg"])
def test_retry_inside_the_except_block_of_a_deadlock_still_splits(app, events):
    try:
        raise psycopg.errors.DeadlockDetected
    except psycopg.Error:
        assert summary(app.deliver_batch(events("a b"), Script({"a": KeyError()}))) == "KeyError ran"


@only(EACH_KIND)
def test_lost_connection_raises(app, events, committed):
    with suppress(sqlalchemy.exc.SQLAlchemyError, *SQL_ERRORS), app.transaction() as tx:
        kill = "SELECT pg_terminate_backend(pg_backend_pid())"
        error = pytest.raises(SQL_ERRORS, tx.apply_batch, events("a b"), lambda _: tx.execute(kill))
    assert (bool(error), committed()) == (True, "")


@only(EACH_KIND)
@pytest.mark.parametrize("ending", [*ENDINGS, "COMMIT AND CHAIN", "ROLLBACK AND CHAIN"])
def test_handler_that_ends_the_transaction_loses_and_repeats_nothing(app, events, committed, ending):
    """The handler hides the error and rejects its event, and the application commits whatever happens."""

    def handler(items):
        for item in items:
            if name_of(item) == "b":
                with suppress(Exception):
                    ENDINGS.get(ending, lambda tx: tx.execute(ending))(tx)
                item.fail(Reject())
            item.complete()

    entries = []
    with suppress(sqlalchemy.exc.SQLAlchemyError), app.transaction() as tx, suppress(Exception):
        entries = tx.apply_batch(events("a b c"), handler)
    assert (summary(entries), committed()) in (("", ""), ("ran RuntimeError ran", "ac"))
    app.deliver_batch(events("a b c"), Script())
    assert committed() == "abc"


@only(["SQLAlchemy session psycopg"])
@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_handler_that_ends_its_runs_savepoint_loses_and_repeats_nothing(app, events, committed, end):
    def handler(items):
        getattr(tx.db.get_nested_transaction(), end)()
        (Script(a=Retryable()) if end == "commit" else Script())(items)

    with app.transaction() as tx, suppress(Exception):
        tx.apply_batch(events("a b"), handler)
    assert committed() == ""


@only(SESSIONS)
@pytest.mark.parametrize("flush", ["left to the inbox", "error ignored"])
def test_failed_flush_fails_only_its_event(app, events, sql, committed, flush):
    def handler(items):
        tx.db.add_all(Account(id=name_of(item), balance=-(name_of(item) == "b")) for item in items)
        if flush == "error ignored":
            with suppress(*SQL_ERRORS):
                tx.wait(tx.db.flush())
        Script()(items)

    with app.transaction() as tx:
        tx.apply_batch(events("a b c"), handler)
    assert (sql.execute("SELECT id FROM accounts ORDER BY id").fetchall(), committed()) == ([("a",), ("c",)], "ac")


@only(SESSIONS)
def test_rerun_does_not_see_objects_of_the_rolled_back_run(app, events, sql):
    sql.execute("INSERT INTO accounts VALUES ('paid', 10), ('untouched', 1)")
    held, balances = [], []

    def handler(items):
        tx.execute(f"UPDATE accounts SET balance = balance - {len(items)} WHERE id = 'paid'")
        held.append(tx.wait(tx.db.get(Account, "paid")))
        balances.append((held[-1].balance, "balance" in vars(untouched)))
        Script(b=KeyError())(items)

    with app.transaction() as tx:
        untouched = tx.wait(tx.db.get(Account, "untouched"))
        tx.apply_batch(events("a b"), handler)
    assert balances == [(8, True), (9, True)]


@only(["psycopg"])
def test_overlapping_batches_in_opposite_orders_do_not_deadlock(app, events, sql, committed):
    """Both wait for a transaction that has the middle event. In the order of their lists, each would then hold one half."""
    given = events("a b c d e f g h i")

    def deliver(listed):
        with Application("psycopg", app.url) as worker:
            return summary(worker.deliver_batch(listed, Script({"c": KeyError()})))

    with ThreadPoolExecutor() as pool:
        with app.transaction() as tx:
            tx.apply(given[4])
            workers = [pool.submit(deliver, listed) for listed in (given, given[::-1])]
            until(lambda: count_sessions(sql, "wait_event_type = 'Lock'") == 2)
        ends = " ".join(worker.result(TIMEOUT) for worker in workers).split()
    assert (ends.count("ran"), ends.count("KeyError"), committed()) == (7, 2, "abdefghi")


def test_plans_from_an_empty_table_still_use_the_index(sql, events):
    sql.execute("CREATE TEMPORARY TABLE fresh (LIKE warifu_inbox INCLUDING ALL)")
    sql.execute("SET plan_cache_mode = force_generic_plan")
    sql.prepare_threshold, inbox = 0, Inbox(**SETTINGS, table="fresh")
    scans = "SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relname = 'fresh'"
    with sql.transaction():
        before = sql.execute(scans).fetchone()
        for size in 10, 200:
            inbox.apply_batch(sql, events(" ".join(f"e{n}" for n in range(size))), Script())
        assert sql.execute(scans).fetchone() == before


@only(["psycopg autocommit", "Django"])
def test_interruption_undoes_the_earlier_runs_too(app, events, committed):
    def handler(items):
        Script({"b": KeyboardInterrupt() if len(items) == 1 else KeyError()})(items)

    with app.transaction() as tx:
        pytest.raises(KeyboardInterrupt, tx.apply_batch, events("a b"), handler)
    assert committed() == ""
    assert summary(tx.apply_batch(events("a b"), Script(b=None))) == "ran UNREPORTED"  # in autocommit mode
    assert (summary(tx.apply_batch(events("a"), never)), committed()) == ("replayed", "a")


@only(["async psycopg", pytest.param("async SQLAlchemy session asyncpg", marks=pytest.mark.slow)])
def test_cancellation_at_any_point_leaves_each_event_whole_or_absent(app, events, committed):
    async def handler(items):
        for item in items:
            await insert(tx, item.event)
            item.fail(KeyError()) if name_of(item).startswith("b") else item.complete(1)

    async def deliver(call):
        with suppress(asyncio.CancelledError):
            await call
            assert not call.cancelled

    for n in count():
        with Application(app.library, app.url) as fresh, suppress(Exception), fresh.transaction() as tx:
            call = CancelAt(n, tx.inbox().apply_batch(tx.db, events(f"a{n} b{n}"), handler))
            ended = tx.wait(asyncio.wait([tx.runner.get_loop().create_task(deliver(call))]))[0].pop()  # and then it commits
        ended.result()
        assert "b" not in committed()
        if not call.cancelled:
            break
    assert f"a{n}" in committed()
