"""A call inside a database transaction, whose rollback would undo the effect of a completed event."""

import contextvars
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest
from harness import ENV, TIMEOUT, fails_with, never

import warifu
from warifu.inbox import Inbox


def test_django_project_with_atomic_requests(server, database_url, tmp_path):
    """It has its own process, because Django's settings are global."""
    parts = psycopg.conninfo.conninfo_to_dict(database_url)
    database = {name.upper(): parts.get(name, "") for name in ("user", "password", "host", "port")}
    database |= {"ENGINE": "django.db.backends.postgresql", "NAME": parts["dbname"]}
    databases = {"default": database | {"ATOMIC_REQUESTS": True}, "other": database}
    (tmp_path / "settings.py").write_text(f"SECRET_KEY = 'test'\nROOT_URLCONF = 'django_project'\nDATABASES = {databases}")
    project = Path(__file__).with_name("django_project.py")
    command = [sys.executable, "-m", "pytest", "-q", "--noconftest", "-o", "addopts=-pno:cacheprovider", "--ds=settings", project]
    env = ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}
    subprocess.run(command, cwd=tmp_path, env=env, timeout=TIMEOUT, check=True)


@pytest.mark.parametrize("prelude", ["", "import django.db"])
def test_call_neither_imports_django_nor_needs_its_settings(prelude):
    program = f"""{prelude}
import sys, warifu, warifu.testing
with warifu.testing.FakeWarifu():
    warifu.Client().do(warifu.Event("orders", "1"), lambda _: 1)
assert ("django" in sys.modules) == {bool(prelude)} and "pydantic" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], env=ENV, timeout=TIMEOUT, check=True)


def test_call_in_an_inbox_handler_is_refused_unless_its_effect_is_outside_the_transaction(other, event, database_url):
    inbox, contexts = Inbox(redelivery_window=60), []

    def handler():
        contexts.append(contextvars.copy_context())  # as a task does that outlives the handler
        return other.do(event, lambda _: "sent", outside_transaction=True).value

    with psycopg.connect(database_url) as db:
        with fails_with("HANDLER_FAILED") as caught:
            inbox.apply(db, event, lambda: other.do(event, never).value)
        assert (caught.value.__cause__.kind, warifu.disposition(caught.value).action) == ("IN_TRANSACTION", "NACK")
        assert inbox.apply(db, event, handler).value == "sent"
    assert contexts[0].run(other.do, event, never).replayed
