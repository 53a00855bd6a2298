import psycopg
import pytest
from databases import LIBRARIES, Application
from harness import batch


@pytest.fixture(params=LIBRARIES)
def app(request, database_url):
    with Application(request.param, database_url) as app:
        yield app


@pytest.fixture
def sql(database_url):
    with psycopg.connect(database_url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def effects(sql, event):
    return lambda: sql.execute("SELECT count(*) FROM effects WHERE id = %s", [event.id]).fetchone()[0]


@pytest.fixture
def events(event):
    return lambda text: batch(text, event.id)


@pytest.fixture
def committed(sql, event):
    """Returns the names of a batch's effects, after it has checked that exactly those events are recorded as succeeded."""

    def names(query):
        return "".join(sorted(id.partition(":")[2] for (id,) in sql.execute(query, [f"{event.id}:%"])))

    def check():
        effects = names("SELECT id FROM effects WHERE id LIKE %s")
        assert effects == names("SELECT event_id FROM warifu_inbox WHERE event_id LIKE %s AND outcome <> 2")
        return effects

    return check
