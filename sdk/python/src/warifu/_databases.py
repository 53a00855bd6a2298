"""Runs the inbox's statements through the application's database library, which it never imports first."""

import re
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from warifu._inbox_watch import Watch, is_idle

if TYPE_CHECKING:
    import psycopg
    from sqlalchemy import Connection
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession
    from sqlalchemy.orm import Session

type _Values = Mapping[str, str]
type Rows = Sequence[Sequence[str]]
type _BlockingBlock = tuple[Callable[[str, _Values], Rows], object, Session | None]

type Query = Callable[[str, _Values], Awaitable[Rows]]
"""Runs a statement that has `%(name)s` parameters, and returns its rows. A statement without parameters has no rows."""

type Savepoint = Callable[[], AbstractAsyncContextManager[Block]]
"""Opens a block whose writes an exception undoes. In autocommit mode, the block is a transaction."""


class Block(NamedTuple):
    query: Query
    driver: object  # the driver's connection, which is the same through each library above it
    session: Session | None = None


def blocking_savepoint(database: object) -> Savepoint:
    if savepoint := _find_blocking(database):
        return partial(_without_suspending, savepoint)
    if _find_async(database):
        raise TypeError(f"{type(database).__name__} is async; use AsyncInbox")
    raise TypeError(f"Inbox needs a psycopg, SQLAlchemy or Django connection to PostgreSQL: {database!r}")


def async_savepoint(database: object) -> Savepoint:
    if savepoint := _find_async(database):
        return savepoint
    if _find_blocking(database):
        raise TypeError(f"{type(database).__name__} is blocking; use Inbox")
    raise TypeError(f"AsyncInbox needs an async psycopg or SQLAlchemy connection to PostgreSQL: {database!r}")


def _find_blocking(database: object) -> Callable[[], AbstractContextManager[_BlockingBlock]] | None:
    if "psycopg" in sys.modules:
        import psycopg

        if isinstance(database, psycopg.Connection):
            return partial(_psycopg, database)
    if "sqlalchemy" in sys.modules:
        from sqlalchemy import Connection, orm

        database = database() if isinstance(database, orm.scoped_session) else database
        if isinstance(database, Connection | orm.Session):
            return partial(_sqlalchemy, database)
    if "django.db" in sys.modules and getattr(database, "vendor", None) == "postgresql":
        return partial(_django, getattr(database, "alias", "default"))
    return None


def _find_async(database: object) -> Savepoint | None:
    if "psycopg" in sys.modules:
        import psycopg

        if isinstance(database, psycopg.AsyncConnection):
            return partial(_async_psycopg, database)
    if "sqlalchemy.ext.asyncio" in sys.modules:
        from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session

        database = database() if isinstance(database, async_scoped_session) else database
        if isinstance(database, AsyncConnection | AsyncSession):
            return partial(_async_sqlalchemy, database)
    return None


@asynccontextmanager
async def _without_suspending(savepoint: Callable[[], AbstractContextManager[_BlockingBlock]]) -> AsyncIterator[Block]:
    with savepoint() as (run, driver, session):

        async def query(sql: str, values: _Values) -> Rows:
            return run(sql, values)

        yield Block(query, driver, session)


@contextmanager
def _psycopg(connection: psycopg.Connection[object]) -> Iterator[_BlockingBlock]:
    from psycopg.rows import tuple_row

    if not connection.autocommit and is_idle(connection):
        connection.execute("SELECT 1")  # begins the application's transaction, or the block would commit by itself
    with connection.transaction(), connection.cursor(row_factory=tuple_row) as cursor:

        def query(sql: str, values: _Values) -> Rows:
            cursor.execute(sql.encode(), values)
            return cursor.fetchall() if values else []

        with Watch(connection) as watch:
            watch.forbid(connection, "commit", "rollback")
            yield query, connection, None


@asynccontextmanager
async def _async_psycopg(connection: psycopg.AsyncConnection[object]) -> AsyncIterator[Block]:
    from psycopg.rows import tuple_row

    if not connection.autocommit and is_idle(connection):
        await connection.execute("SELECT 1")  # as above
    async with connection.transaction(), connection.cursor(row_factory=tuple_row) as cursor:

        async def query(sql: str, values: _Values) -> Rows:
            await cursor.execute(sql.encode(), values)
            return await cursor.fetchall() if values else []

        with Watch(connection) as watch:
            watch.forbid(connection, "commit", "rollback")
            yield Block(query, connection)


@contextmanager
def _sqlalchemy(database: Connection | Session) -> Iterator[_BlockingBlock]:
    from sqlalchemy import Connection, event, text

    def connect() -> Connection:
        return database if isinstance(database, Connection) else database.connection()

    def query(sql: str, values: _Values) -> Rows:
        if session:
            session.flush()  # a handler's pending objects belong to its run
            session.connection()  # raises if a failed flush, which the handler may have ignored, has rolled the savepoint back
        result = connection.execute(text(re.sub(r"%\((\w+)\)s", r":\1", sql)), values)
        return result.all() if values else []

    connection, session = connect(), None if isinstance(database, Connection) else database
    driver = connection.connection.driver_connection
    if getattr(connection.connection.dbapi_connection, "autocommit", False) and is_idle(driver):
        raise ValueError("the inbox needs a transaction; give it a connection whose isolation_level is not AUTOCOMMIT")
    with database.begin_nested():
        connect()  # a session sets its savepoint only now
        with Watch(driver, closed=lambda: connection.closed, discard=connection.invalidate) as watch:
            watch.forbid(connection, "commit", "rollback")
            if session:
                watch.forbid(session, "commit", "rollback", "close", "reset")
            event.listen(connection, "before_cursor_execute", watch.before_statement)
            watch.callback(event.remove, connection, "before_cursor_execute", watch.before_statement)
            yield query, driver, session


@asynccontextmanager
async def _async_sqlalchemy(database: AsyncConnection | AsyncSession) -> AsyncIterator[Block]:
    """Runs each step of the blocking savepoint through `run_sync`, as SQLAlchemy runs its own async methods."""

    def step[T](function: Callable[..., T], *args: object) -> Awaitable[T]:
        return database.run_sync(lambda _: function(*args))

    savepoint = await database.run_sync(_sqlalchemy)
    async with AsyncExitStack() as stack:
        run, driver, session = await step(savepoint.__enter__)
        stack.push_async_exit(partial(step, savepoint.__exit__))
        yield Block(partial(step, run), driver, session)


@contextmanager
def _django(alias: str) -> Iterator[_BlockingBlock]:
    from django.db import connections, transaction

    def execute(proceed: Callable[..., object], *args: object) -> object:
        watch.before_statement()
        return proceed(*args)

    def query(sql: str, values: _Values) -> Rows:
        cursor.execute(sql, values)
        return list(cursor.fetchall()) if values else []

    connection = connections[alias]
    with transaction.atomic(alias), connection.cursor() as cursor:
        if is_idle(connection.connection):
            cursor.execute("SELECT 1")  # the driver begins only at a statement, and the watch would take that for an ending
        with Watch(connection.connection, closed=lambda: connection.closed_in_transaction, discard=connection.close) as watch:
            watch.forbid(connection, "commit", "rollback")
            watch.enter_context(connection.execute_wrapper(execute))
            yield query, connection.connection, None
