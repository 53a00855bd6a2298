"""What only the async inbox meets: cancellation, concurrent tasks, and mixing it up with the blocking one."""

import asyncio
from contextlib import suppress
from itertools import count

import pytest
import sqlalchemy
from databases import ASYNC, LIBRARIES, SETTINGS, Application, Effect, count_sessions, only
from harness import never, until
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine

import warifu
from warifu.inbox import AsyncInbox, Inbox

BLOCKING = [library for library in LIBRARIES if library not in ASYNC]


def insert(tx, event):
    sql = f"INSERT INTO effects VALUES ('{event.id}')"
    return tx.db.execute(sqlalchemy.text(sql) if "SQLAlchemy" in tx.library else sql)


class CancelAt:
    """Awaits a coroutine, and cancels its task at its nth suspension. That does not depend on time."""

    def __init__(self, n, coroutine):
        self.n, self.coroutine, self.cancelled = n, coroutine, False

    def __await__(self):
        error = None
        for n in count():
            try:
                future = self.coroutine.throw(error) if error else self.coroutine.send(None)
            except StopIteration as stop:
                return stop.value
            if n == self.n:
                self.cancelled = asyncio.current_task().cancel()
            try:
                error = yield future
            except BaseException as thrown:
                error = thrown


@only(ASYNC)
@pytest.mark.parametrize("fails", [False, True])
def test_cancellation_at_any_point_leaves_all_or_nothing(app, event, sql, fails):
    async def handler():
        await insert(tx, event)
        await asyncio.sleep(0)
        await insert(tx, event)
        if fails:
            raise ZeroDivisionError

    async def deliver(call):
        with suppress(asyncio.CancelledError, ZeroDivisionError):
            await call
            assert not call.cancelled

    for n in count():
        event = warifu.Event(event.consumer, f"{event.id[:36]}/{n}")
        with Application(app.library, app.url) as fresh, suppress(Exception), fresh.transaction() as tx:
            call = CancelAt(n, tx.inbox().apply(tx.db, event, handler))
            ended = tx.wait(asyncio.wait([tx.runner.get_loop().create_task(deliver(call))]))[0].pop()  # and then it commits
        ended.result()
        effects = sql.execute("SELECT count(*) FROM effects WHERE id = %s", [event.id]).fetchone()[0]
        outcomes = sql.execute("SELECT outcome FROM warifu_inbox WHERE event_id = %s", [event.id]).fetchall()
        assert (effects, outcomes) == (0, []) or (effects, outcomes, fails) == (2, [(1,)], False)
        if not call.cancelled:
            break
    assert n > 0


@only(ASYNC)
def test_waiting_for_another_delivery_blocks_no_loop_and_can_be_cancelled(app, event, effects, sql):
    async def cancel_while_it_waits():
        duplicate = asyncio.create_task(tx.inbox().apply(tx.db, event, never))
        await asyncio.to_thread(until, lambda: count_sessions(sql, "wait_event_type = 'Lock'"))
        duplicate.cancel()
        await asyncio.wait([duplicate])
        return duplicate.cancelled()

    with Application("psycopg", app.url) as other, other.transaction() as first:
        first.apply(event)
        with suppress(sqlalchemy.exc.InvalidRequestError), app.transaction() as tx:  # SQLAlchemy discards the connection
            assert tx.wait(cancel_while_it_waits())
    assert (app.deliver(event, never).replayed, effects()) == (True, 1)


@only(ASYNC)
def test_async_database_needs_the_async_inbox_and_an_async_handler(app, event, effects):
    with app.transaction() as tx:
        pytest.raises(TypeError, Inbox(**SETTINGS).apply, tx.db, event, never)
        pytest.raises(TypeError, Inbox(**SETTINGS).sweep, tx.db)
        pytest.raises(TypeError, tx.wait, tx.inbox().apply(tx.db, event, lambda: "done"))
    assert (app.deliver(event).replayed, effects()) == (False, 1)


@only(BLOCKING)
def test_blocking_database_needs_the_blocking_inbox_and_a_plain_handler(app, event):
    async def handler():
        never()

    app.deliver(event)  # even a duplicate is refused
    with app.transaction() as tx:
        pytest.raises(TypeError, tx.wait, AsyncInbox(**SETTINGS).apply(tx.db, event, handler))
        pytest.raises(TypeError, tx.wait, AsyncInbox(**SETTINGS).sweep(tx.db))
        pytest.raises(TypeError, tx.inbox().apply, tx.db, event, handler)


@pytest.fixture(params=["psycopg", "asyncpg"])
def engine(request, database_url):
    url = sqlalchemy.make_url(database_url).set(drivername=f"postgresql+{request.param}", query={})
    return create_async_engine(url, poolclass=sqlalchemy.NullPool)


def test_concurrent_tasks_with_a_scoped_session_have_one_effect(engine, event, effects):
    db = async_scoped_session(async_sessionmaker(engine), asyncio.current_task)

    async def handler():
        db.add(Effect(id=event.id))

    async def deliver():
        result = await AsyncInbox(**SETTINGS).apply(db, event, handler)
        await db.commit()
        await db.remove()
        return result.replayed

    async def deliver_many():
        return await asyncio.gather(*(deliver() for _ in range(5)))

    assert (asyncio.run(deliver_many()).count(False), effects()) == (1, 1)


def test_blocking_inbox_works_through_run_sync(engine, event, effects):
    async def deliver():
        async with AsyncSession(engine) as session, session.begin():
            return await session.run_sync(lambda db: Inbox(**SETTINGS).apply(db, event, lambda: db.add(Effect(id=event.id))))

    assert ([asyncio.run(deliver()).replayed for _ in range(2)], effects()) == ([False, True], 1)
