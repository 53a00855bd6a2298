"""Runs the Python blocks of the manual."""

import asyncio
import re
import subprocess
import sys
import uuid
from types import SimpleNamespace

import celery
import psycopg
import pytest
from harness import ENV, ROOT, TIMEOUT, Process, fails_with, summary

import warifu

GUIDE, CELERY, REFERENCE = "docs/build/python.md", "docs/build/celery.md", "docs/reference/python.md"
FASTAPI = "docs/build/fastapi.md"  # test_fastapi.py runs it

STEPS = "docs/build/steps.md"


def blocks(page):
    return re.findall(r"(?ms)^```python\n(.*?)^```", (ROOT / page).read_text())


@pytest.fixture
def settings(server, monkeypatch):
    values = {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}
    for name, value in values.items():
        monkeypatch.setenv(name, value)
    return values


def test_every_page_with_python_is_run_here():
    pages = [ROOT / "README.md", *ROOT.glob("sdk/*/README.md"), *ROOT.glob("docs/**/*.md")]
    assert {str(page.relative_to(ROOT)) for page in pages if blocks(page)} == {GUIDE, CELERY, REFERENCE, FASTAPI, STEPS}


def test_guide_examples_run_each_effect_once(settings, database_url, capsys):
    first, consume, write, _ = blocks(GUIDE)  # the decorator, a message consumer and the inbox
    reader, acks = {"DATABASE_URL": database_url}, []
    exec(first, reader)
    assert capsys.readouterr().out.splitlines() == ["charging order-17", *["{'receipt': 'r-order-17'}"] * 2]

    reader["message"] = SimpleNamespace(id=str(uuid.uuid4()), body=b"{}", settle=lambda *action: acks.append(action))
    reader["reserve"] = lambda body, fence: acks.append("effect")
    for _ in range(2):
        exec(consume, reader)
    assert acks == ["effect", ("ACK", 0), ("ACK", 0)]

    with psycopg.connect(database_url, autocommit=True) as connection:
        connection.execute("CREATE TABLE stock AS SELECT 10 AS quantity")
        for _ in range(2):
            exec(write, reader)
        assert connection.execute("SELECT quantity FROM stock").fetchone() == (7,)  # the example takes 3, once


def test_example_test_in_the_guide_passes_without_a_server(tmp_path):
    first, *_, test = blocks(GUIDE)
    (tmp_path / "test_charge.py").write_text(first.partition("\n\n\nprint")[0] + "\n" + test)
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, env=ENV, timeout=TIMEOUT, check=True)


def test_reference_examples_run(settings):
    reader = {"search_charges": lambda event_id: None, "make_charge": lambda order_id: asyncio.sleep(0, "paid")}
    for block in blocks(REFERENCE):
        exec(block, reader)
    with pytest.raises(reader["warifu"].WarifuError) as caught:  # recovery needs the HOLD policy, which is not set here
        asyncio.run(reader["charge"]("order-17"))
    assert caught.value.kind == "PERMISSION_DENIED"
    assert [reader["quote"](order_id).total for order_id in ("a", "a")] == [1990, 1990]  # computed, then replayed
    assert (summary(reader["entries"]), reader["actions"]) == ("ran REJECTED", ["ACK", "ACK"])


def test_steps_guide_charges_once_although_the_mail_fails(other, event):
    (program,) = blocks(STEPS)
    charges, mails = [], []

    def mail(receipt):
        mails.append(receipt)
        if len(mails) == 1:
            raise warifu.Retryable

    reader = {"warifu": warifu, "client": other, "event": event, "mail": mail}
    reader["charge_card"] = lambda key: charges.append(key) or "r-1"
    with fails_with("RELEASED"):
        exec(program, reader)
    exec(program, reader)
    assert ([uuid.UUID(key).version for key in charges], mails) == ([8], ["r-1", "r-1"])


def test_celery_guide_task_fits_ten_lines_and_runs_once(settings, redis_url, tmp_path):
    (program,) = blocks(CELERY)
    assert len(program.splitlines()) <= 10
    (tmp_path / "tasks.py").write_text(program.replace("redis://127.0.0.1:6379", f"{redis_url}/1"))
    command = [sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", "2", "-l", "info", "--without-mingle"]
    with Process(command, tmp_path / "log", cwd=tmp_path, env=ENV | settings) as worker:
        app = celery.Celery(broker=f"{redis_url}/1", set_as_current=False)
        for sent in [app.send_task("tasks.charge", ["order-17"]) for _ in range(2)]:
            worker.expect(rf"{sent.id}\] succeeded .*r-order-17")
        assert worker.log.read_text().count("charging order-17") == 1
