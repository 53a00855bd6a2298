"""A handler that ends the application's transaction fails, and no part of its effect is ever committed."""

from contextlib import suppress
from dataclasses import replace

import pytest
import sqlalchemy
from databases import LAYERED, SESSIONS, SETTINGS, SQL_ERRORS, SQLALCHEMY, Application, Effect, count_sessions, only
from harness import never, until
from sqlalchemy.orm import scoped_session, sessionmaker

import warifu
from warifu.inbox import Inbox

ENDINGS = {
    "commit": lambda tx: tx.wait(tx.db.commit()),
    "rollback": lambda tx: tx.wait(tx.db.rollback()),
    "driver's commit": lambda tx: tx.on_driver(lambda driver: driver.commit()),
    "driver's rollback": lambda tx: tx.on_driver(lambda driver: driver.rollback()),
    "COMMIT": lambda tx: tx.execute("COMMIT"),
    "ROLLBACK": lambda tx: tx.execute("ROLLBACK"),
}
SESSION_ENDINGS = {
    "close": lambda tx: tx.wait(tx.db.close()),
    "reset": lambda tx: tx.wait(tx.db.reset()),
    "transaction's commit": lambda tx: tx.wait(tx.db.get_transaction().commit()),
    "transaction's rollback": lambda tx: tx.wait(tx.db.get_transaction().rollback()),
    "connection's commit": lambda tx: tx.wait(tx.wait(tx.db.connection()).commit()),
    "connection's rollback": lambda tx: tx.wait(tx.wait(tx.db.connection()).rollback()),
}


@pytest.fixture
def check_fails_cleanly(app, event, effects, sql):
    """Runs `misbehave(tx)` after the handler's first write. The application ignores the failure, and commits."""

    def check(misbehave):
        failures = []
        with suppress(sqlalchemy.exc.InvalidRequestError), app.transaction() as tx:
            try:
                tx.apply(event, lambda: misbehave(tx))
            except Exception as error:
                failures.append(error)
        with app.transaction() as tx:  # an unrelated commit on the same connection
            assert effects() == 0
            tx.execute("SELECT 1")
        assert ([type(error) for error in failures], effects()) == ([RuntimeError], 0)
        until(lambda: count_sessions(sql, "state LIKE 'idle in transaction%'") == 0)

    yield check
    assert (app.deliver(event).replayed, effects()) == (False, 1)  # a corrected handler runs


def reactions(end, event):
    """What handlers do about the refusal."""

    def swallow(tx):
        with suppress(Exception):
            end(tx)

    def go_on(tx):
        for step in end, ENDINGS["rollback"], lambda tx: tx.write(event), end, ENDINGS["commit"], ENDINGS["driver's commit"]:
            with suppress(Exception):
                step(tx)

    def reject(tx):
        swallow(tx)
        raise warifu.Reject

    return end, swallow, go_on, reject


@pytest.mark.parametrize("ending", ENDINGS)
def test_handler_cannot_end_the_transaction(check_fails_cleanly, event, ending):
    for reaction in reactions(ENDINGS[ending], event):
        check_fails_cleanly(reaction)


@only(SESSIONS)
@pytest.mark.parametrize("ending", SESSION_ENDINGS)
def test_handler_cannot_end_the_session(check_fails_cleanly, event, ending):
    for reaction in reactions(SESSION_ENDINGS[ending], event):
        check_fails_cleanly(reaction)


def driver_helper(tx, event, commits):
    """A helper that writes through the DB-API connection, and ignores its errors."""
    with suppress(Exception):
        tx.on_driver(lambda driver: driver.cursor().execute(f"INSERT INTO effects VALUES ('{event.id}')"))
        if commits:
            ENDINGS["driver's commit"](tx)


@only(LAYERED)
def test_write_through_the_driver_after_its_refused_commit_is_undone(app, event, effects):
    with suppress(sqlalchemy.exc.SQLAlchemyError), app.transaction() as tx:
        pytest.raises(
            (RuntimeError, *SQL_ERRORS), tx.apply, event, lambda: [driver_helper(tx, event, commits) for commits in (True, False)]
        )
    assert effects() == 0
    assert (app.deliver(event).replayed, effects()) == (False, 1)


@only([library for library in LAYERED if not library.endswith(("psycopg2", "asyncpg"))])  # those two have no hook
def test_second_commit_through_the_driver_is_refused_too(check_fails_cleanly, event):
    check_fails_cleanly(lambda tx: [driver_helper(tx, event, commits=True) for _ in range(2)])


def test_commit_is_refused_on_a_connection_that_has_prepared_the_statements(app, check_fails_cleanly, event):
    for n in range(8):
        app.deliver(replace(event, id=f"{event.id}/{n}"))
    check_fails_cleanly(ENDINGS["COMMIT"])


def test_closed_connection_leaves_nothing(app, event, effects):
    def close_and_go_on():
        with suppress(Exception):
            tx.wait(tx.db.close())
        tx.write(event)

    with suppress(Exception), app.transaction() as tx:
        pytest.raises((RuntimeError, *SQL_ERRORS), tx.apply, event, close_and_go_on)
    assert effects() == 0


def test_lost_connection_is_not_blamed_on_the_handler(app, event, effects):
    with suppress(sqlalchemy.exc.SQLAlchemyError, *SQL_ERRORS), app.transaction() as tx:
        pytest.raises(SQL_ERRORS, tx.apply, event, lambda: tx.execute("SELECT pg_terminate_backend(pg_backend_pid())"))
    assert effects() == 0


def test_refused_commit_keeps_the_applications_own_writes(app, event, effects):
    with app.transaction() as tx:
        tx.write(event)
        pytest.raises(RuntimeError, tx.apply, event, lambda: ENDINGS["commit"](tx))
    assert effects() == 1


def test_handler_can_apply_another_event(app, event, effects):
    inner = replace(event, consumer="inner")
    with app.transaction() as tx:
        tx.apply(event, lambda: tx.apply(inner).value)
    assert (app.deliver(event, never).replayed, app.deliver(inner, never).replayed, effects()) == (True, True, 2)


@pytest.mark.parametrize("ending", ["commit", "COMMIT"])
def test_commit_is_still_refused_after_an_inner_event(check_fails_cleanly, event, ending):
    check_fails_cleanly(lambda tx: (tx.apply(replace(event, consumer="inner")), ENDINGS[ending](tx)))


@only(SESSIONS)
def test_handler_can_use_savepoints_and_leave_objects_to_flush(app, event, effects):
    def handler():
        for end in "commit", "rollback":
            savepoint = tx.wait(tx.db.begin_nested())
            tx.write(event)
            tx.wait(getattr(savepoint, end)())
        tx.db.add(Effect(id=event.id))

    with app.transaction() as tx:
        tx.apply(event, handler)
    assert effects() == 3


def test_removing_a_scoped_session_does_not_give_the_handler_a_new_one(database_url, event, effects):
    def handler():
        with suppress(RuntimeError):
            db.remove()
        db.add(Effect(id=event.id))
        db.commit()

    url = sqlalchemy.make_url(database_url).set(drivername="postgresql+psycopg")
    db = scoped_session(sessionmaker(sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)))
    pytest.raises(RuntimeError, Inbox(**SETTINGS).apply, db, event, handler)
    db.commit()
    assert effects() == 0


@pytest.mark.parametrize("library", SQLALCHEMY)
def test_autocommit_engine_is_refused_before_any_write(library, database_url, event, effects):
    with Application(library, database_url, isolation_level="AUTOCOMMIT") as app:
        pytest.raises(ValueError, app.deliver, event, never)
    with Application(library, database_url) as app:
        assert (app.deliver(event).replayed, effects()) == (False, 1)
