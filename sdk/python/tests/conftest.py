import gc
import subprocess
import uuid
from contextlib import contextmanager
from urllib.parse import urlsplit

import psycopg
import pytest
from harness import ENV, FaultProxy, Process, Server, free_port, setting

import warifu


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def proxy(server):
    with FaultProxy(server.url) as proxy:
        yield proxy


@pytest.fixture
def client(server, proxy):
    """A client whose requests go through the fault proxy."""
    with warifu.Client(proxy.url, api_key=server.key) as client:
        yield client
        proxy.cut = False
        proxy.lose_requests.clear()
        proxy.lose_responses.clear()


@pytest.fixture
def other(server):
    """Another worker's client, which bypasses the fault proxy."""
    with warifu.Client(server.url, api_key=server.key, timeout=30) as client:
        yield client


@pytest.fixture
def event():
    return warifu.Event("orders", str(uuid.uuid4()))


@pytest.fixture(scope="session")
def hold_consumer(server):
    """A consumer whose expired leases put their events in doubt, instead of allowing a takeover."""
    return server.consumer("--on-lease-loss", "HOLD")


@pytest.fixture
def held_event(hold_consumer):
    """A new, unclaimed event of the HOLD consumer."""
    return warifu.Event(hold_consumer, str(uuid.uuid4()))


@pytest.fixture(scope="session")
def new_database():
    @contextmanager
    def create():
        url, name = setting("WARIFU_TEST_POSTGRES"), f"python_{uuid.uuid4().hex}"
        with psycopg.connect(url, autocommit=True) as admin:
            admin.execute(f"CREATE DATABASE {name}")
            yield urlsplit(url)._replace(path=f"/{name}").geturl()
            admin.execute(f"DROP DATABASE {name} WITH (FORCE)")

    return create


@pytest.fixture(scope="session")
def database_url(new_database):
    """A database with the inbox table, and a table of effects."""
    ddl = subprocess.check_output([setting("WARIFU_BINARY"), "inbox", "ddl", "--dialect", "postgres"], env=ENV)
    with new_database() as url:
        with psycopg.connect(url) as connection:
            connection.execute(ddl)
            connection.execute("CREATE TABLE effects (id TEXT NOT NULL)")
        yield url


@pytest.fixture(scope="session")
def redis_url(tmp_path_factory):
    directory, port = tmp_path_factory.mktemp("redis"), str(free_port())
    with Process(
        ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", ""], directory / "log", cwd=directory
    ) as redis:
        redis.expect("Ready to accept connections")
        yield f"redis://127.0.0.1:{port}"
        gc.collect()  # a Celery result needs Redis when it is deleted
