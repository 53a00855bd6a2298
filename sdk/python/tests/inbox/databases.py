"""The application's transaction in each database library, behind one blocking interface, so that one test serves both inboxes."""

import asyncio
import inspect
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import django
import django.db
import psycopg
import pytest
import sqlalchemy
from django.conf import settings
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from sqlalchemy.util.concurrency import await_, greenlet_spawn, in_greenlet

import warifu.inbox

SETTINGS = {"redelivery_window": 3600}  # records are retained for twice as long
SQL_ERRORS = psycopg.Error, sqlalchemy.exc.DBAPIError, django.db.Error
LIBRARIES = [
    "psycopg",
    "psycopg autocommit",
    "Django",
    *(f"SQLAlchemy {kind} {driver}" for kind in ("session", "connection") for driver in ("psycopg", "psycopg2")),
    "async psycopg",
    "async psycopg autocommit",
    *(f"async SQLAlchemy {kind} {driver}" for kind in ("session", "connection") for driver in ("psycopg", "asyncpg")),
]
SQLALCHEMY = [library for library in LIBRARIES if "SQLAlchemy" in library]
LAYERED = ["Django", *SQLALCHEMY]
SESSIONS = [library for library in LIBRARIES if "session" in library]
ASYNC = [library for library in LIBRARIES if "async " in library]


class Base(DeclarativeBase): ...


class Effect(Base):
    __tablename__ = "effects"
    id: Mapped[str] = mapped_column(primary_key=True)


@dataclass
class Transaction:
    library: str
    db: object
    runner: asyncio.Runner

    def wait(self, value):
        """Returns the result of a call, whether its library is blocking or async."""
        if not inspect.isawaitable(value):
            return value
        return await_(value) if in_greenlet() else self.runner.run(value)

    def execute(self, sql):
        if self.library == "Django":
            return self.db.cursor().execute(sql)
        return self.wait(self.db.execute(sqlalchemy.text(sql) if self.library in SQLALCHEMY else sql))

    def write(self, event):
        return self.execute(f"INSERT INTO effects VALUES ('{event.id}')")

    def inbox(self, **options):
        return (warifu.inbox.AsyncInbox if self.library in ASYNC else warifu.inbox.Inbox)(**SETTINGS | options)

    def apply(self, event, then=lambda: "done", **options):
        """Applies the event with a handler that inserts one effect and returns `then()`."""

        def handler():
            self.write(event)
            return then()

        given = (lambda: greenlet_spawn(handler)) if self.library in ASYNC else handler
        return self.wait(self.inbox(**options).apply(self.db, event, given))

    def apply_batch(self, events, then, codec=None, **options):
        """Applies the events with a handler that inserts their effects and calls `then(items)`."""

        def handler(items):
            self.execute("INSERT INTO effects VALUES " + ", ".join(f"('{item.event.id}')" for item in items))
            return then(items)

        given = (lambda items: greenlet_spawn(handler, items)) if self.library in ASYNC else handler
        return self.wait(self.inbox(**options).apply_batch(self.db, events, given, codec=codec))

    def on_driver(self, use):
        """Uses the DB-API connection, which the library above it does not notice."""

        def call(db):
            use((db.connection() if isinstance(db, Session) else db).connection)

        if self.library in LAYERED:
            return self.wait(self.db.run_sync(call)) if self.library in ASYNC else call(self.db)
        return self.wait(use(self.db))


class Application:
    """Keeps its connection between transactions, as a pool does."""

    def __init__(self, library, url, **engine_options):
        self.library, self.url, self._engine_options = library, url, engine_options
        self._runner, self._source = asyncio.Runner(), None
        self._wait = Transaction(library, None, self._runner).wait

    def deliver(self, event, *args, **options):
        with self.transaction() as tx:
            return tx.apply(event, *args, **options)

    def deliver_batch(self, events, *args, **options):
        with self.transaction() as tx:
            return tx.apply_batch(events, *args, **options)

    @contextmanager
    def transaction(self):
        """Commits unless its block raises."""
        self._source = self._source or self._connect()
        with ExitStack() as stack:
            yield Transaction(self.library, self._begin(lambda manager: self._enter(stack, manager)), self._runner)

    def _connect(self):
        if self.library == "Django":
            return _django_connection(self.url)
        if self.library in SQLALCHEMY:
            url = sqlalchemy.make_url(self.url).set(drivername=f"postgresql+{self.library.split()[-1]}", query={})
            create = create_async_engine if self.library in ASYNC else sqlalchemy.create_engine
            return create(url, pool_size=1, max_overflow=0, **self._engine_options)
        kind = psycopg.AsyncConnection if self.library in ASYNC else psycopg.Connection
        return self._wait(kind.connect(self.url, autocommit="autocommit" in self.library, row_factory=dict_row))

    def _begin(self, enter):
        db = self._source
        if self.library == "Django":
            enter(django.db.transaction.atomic())
        elif self.library in SESSIONS:
            db = enter((AsyncSession if self.library in ASYNC else Session)(self._source))
            enter(db.begin())
        elif self.library in SQLALCHEMY:
            db = enter(self._source.begin())
        else:
            enter(db.transaction() if db.autocommit else self._implicit_transaction())
        return db

    @contextmanager
    def _implicit_transaction(self):
        try:
            yield
            self._wait(self._source.commit())
        finally:
            self._wait(self._source.rollback())

    def _enter(self, stack, manager):
        if not hasattr(manager, "__aenter__"):
            return stack.enter_context(manager)
        entered = self._wait(manager.__aenter__())
        stack.push(lambda *error: self._wait(manager.__aexit__(*error)))
        return entered

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self._source:
            self._wait(self._source.dispose() if self.library in SQLALCHEMY else self._source.close())
        self._runner.close()


def _django_connection(url):
    if not settings.configured:
        parts = psycopg.conninfo.conninfo_to_dict(url)
        options = {name.upper(): parts.get(name, "") for name in ("user", "password", "host", "port")}
        settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": parts["dbname"], **options}})
        django.setup()
    return django.db.connection


def only(libraries):
    return pytest.mark.parametrize("app", libraries, indirect=True)


def count_sessions(sql, condition):
    return sql.execute(f"SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND {condition}").fetchone()[0]
