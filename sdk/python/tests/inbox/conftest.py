import psycopg
import pytest
from databases import LIBRARIES, Application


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
