"""Runs the inbox's statements through the application's database library, which it never imports first."""

import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import psycopg
    from sqlalchemy import Connection
    from sqlalchemy.orm import Session

Query = Callable[[str, Mapping[str, str | bytes | None]], Sequence[Sequence[object]]]
"""Runs a statement that has `%(name)s` parameters, and returns its rows."""


def savepoint(database: object) -> AbstractContextManager[Query]:
    """Returns a block whose writes an exception undoes. In autocommit mode, the block is a transaction."""
    if "psycopg" in sys.modules:
        import psycopg

        if isinstance(database, psycopg.Connection):
            return _psycopg(database)
    if "sqlalchemy" in sys.modules:
        from sqlalchemy import Connection, orm

        database = database() if isinstance(database, orm.scoped_session) else database
        if isinstance(database, Connection | orm.Session):
            return _sqlalchemy(database)
    if "django.db" in sys.modules and getattr(database, "vendor", None) == "postgresql":
        return _django(getattr(database, "alias", "default"))
    raise TypeError(f"the inbox needs a blocking psycopg, SQLAlchemy or Django connection to PostgreSQL: {database!r}")


@contextmanager
def _psycopg(connection: psycopg.Connection[object]) -> Iterator[Query]:
    from psycopg import pq, rows

    if not connection.autocommit and connection.info.transaction_status == pq.TransactionStatus.IDLE:
        connection.execute("SELECT 1")  # begins the application's transaction, or the block would commit by itself
    with connection.transaction(), connection.cursor(row_factory=rows.tuple_row) as cursor:
        yield lambda sql, values: cursor.execute(sql.encode(), values).fetchall()


@contextmanager
def _sqlalchemy(database: Connection | Session) -> Iterator[Query]:
    from sqlalchemy import Connection, event, text

    def refuse_commit(_: object) -> None:
        raise RuntimeError("an inbox handler must not commit; use flush, and commit after the inbox has returned")

    with database.begin_nested():
        connection = database if isinstance(database, Connection) else database.connection()
        event.listen(connection, "commit", refuse_commit)
        try:
            yield lambda sql, values: connection.execute(text(re.sub(r"%\((\w+)\)s", r":\1", sql)), values).all()
        finally:
            event.remove(connection, "commit", refuse_commit)


@contextmanager
def _django(alias: str) -> Iterator[Query]:
    from django.db import connections, transaction

    with transaction.atomic(alias), connections[alias].cursor() as cursor:

        def query(sql: str, values: Mapping[str, str | bytes | None]) -> Sequence[Sequence[object]]:
            cursor.execute(sql, values)
            return list(cursor.fetchall())

        yield query
