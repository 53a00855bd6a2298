"""Runs the FastAPI guide's service, routes and commands, with uvicorn, the proxy and PostgreSQL."""

import hmac
import json
import re
import shlex
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from types import SimpleNamespace

import psycopg
import pytest
import sqlalchemy
from harness import ENV, ROOT, TIMEOUT, Process, free_port, setting, until

SECRET = "whsec_test"
TABLES = """
CREATE TABLE orders (id SERIAL, item TEXT UNIQUE DEFERRABLE INITIALLY DEFERRED);  -- an item that exists fails the commit
CREATE TABLE payments (intent TEXT)"""

# Follows the guide's code in shop.py: a fault to inject, and a route for each of the guide's statements about FastAPI.
ADDITIONS = """
from pathlib import Path
from fastapi import Depends
from fastapi.responses import RedirectResponse
from sqlalchemy import event as sqlalchemy_event
from sqlalchemy.orm import Session

@sqlalchemy_event.listens_for(Session, "after_commit")
def fail_once_on_request(session):
    if not session.in_nested_transaction() and Path("fail-after-commit").exists():
        Path("fail-after-commit").unlink()
        raise ConnectionError

async def session():
    async with sessions.begin() as db:
        yield db

for scope in None, "function":
    @app.post(f"/dependency/{scope}")
    async def add(order: Order, db=Depends(session, scope=scope)):
        await db.execute(text("INSERT INTO orders (item) VALUES (:item)"), {"item": order.item})

@app.post("/redirect/{kind}")
async def redirect(kind: str, order: Order):
    async with sessions.begin() as db:
        await db.execute(text("INSERT INTO payments VALUES (:item)"), {"item": order.item})
    return RedirectResponse("/done") if kind == "default" else RedirectResponse("/done", status_code=303)
"""


def block(language):
    (text,) = re.findall(rf"(?ms)^```{language}\n(.*?)^```", (ROOT / "docs/build/fastapi.md").read_text())
    return text


@pytest.fixture(scope="module")
def shop(server, database_url, tmp_path_factory):
    directory, service_port, port = tmp_path_factory.mktemp("shop"), free_port(), free_port()
    (directory / "shop.py").write_text(block("python") + ADDITIONS)
    (directory / "secret").write_text(SECRET)
    (directory / "routes.yaml").write_text(block("yaml").replace("/run/secrets/stripe", str(directory / "secret")))
    commands = re.sub("8000|8081", lambda found: str(service_port if found[0] == "8000" else port), block("sh"))
    uvicorn, proxy = (shlex.split(line.removesuffix("&")) for line in commands.replace("\\\n", "").splitlines())
    url = sqlalchemy.make_url(database_url).set(drivername="postgresql+asyncpg", query={}).render_as_string(hide_password=False)
    options = {"cwd": directory, "env": ENV | {"DATABASE_URL": url, "WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}}
    with (
        psycopg.connect(database_url, autocommit=True) as db,
        Process([sys.executable, "-m", *uvicorn], directory / "service.log", **options) as service,
        Process([setting("WARIFU_BINARY"), *proxy[1:]], directory / "proxy.log", **options) as front,
    ):
        db.execute(TABLES)
        service.expect("Uvicorn running")
        front.expect(rf"127\.0\.0\.1:{port}")
        yield SimpleNamespace(port=port, service_port=service_port, db=db, directory=directory)
        db.execute("DROP TABLE orders, payments")


@pytest.fixture
def item():
    """A new value for the test's rows, and its idempotency key."""
    return str(uuid.uuid4())


def post(port, path, body, headers):
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json", **headers})
        response = connection.getresponse()
        replayed = response.getheader("Idempotent-Replayed") == "true"
        return SimpleNamespace(status=response.status, replayed=replayed, body=response.read(), headers=response.headers)


def order(shop, item, path="/orders", *, key=None, account="alice", body=None):
    """Retries while an earlier request has the key."""

    def attempt():
        response = post(shop.port, path, body or {"item": item}, {"Idempotency-Key": key or item, "X-Account": account})
        return response.status != 409 and response

    return until(attempt)


def webhook(shop, intent, secret=SECRET):
    body = {"id": f"evt_{intent}", "type": "payment_intent.succeeded", "data": {"object": {"id": intent}}}

    def attempt():
        now = int(time.time())
        signature = hmac.new(secret.encode(), f"{now}.{json.dumps(body)}".encode(), "sha256").hexdigest()
        response = post(shop.port, "/hooks/stripe", body, {"Stripe-Signature": f"t={now},v1={signature}"})
        return response.status != 409 and response

    return until(attempt)


def orders(shop, item):
    return shop.db.execute("SELECT count(*) FROM orders WHERE item = %s", [item]).fetchone()[0]


def payments(shop, intent):
    return shop.db.execute("SELECT count(*) FROM payments WHERE intent = %s", [intent]).fetchone()[0]


def test_concurrent_retries_create_one_order(shop, item):
    with ThreadPoolExecutor() as pool:
        responses = list(pool.map(lambda _: order(shop, item), range(5)))
    assert {(response.status, response.body) for response in responses} == {(201, responses[0].body)}
    assert ([response.replayed for response in responses].count(False), orders(shop, item)) == (1, 1)


def test_key_belongs_to_its_caller_and_is_required(shop, item):
    assert order(shop, item).status == order(shop, f"{item}-2", key=item, account="bob").status == 201
    assert post(shop.port, "/orders", {"item": f"{item}-3"}, {"X-Account": "alice", "Idempotency-Event-Id": "1"}).status == 400
    assert [orders(shop, item + suffix) for suffix in ("", "-2", "-3")] == [1, 1, 0]


def test_failure_after_the_commit_is_replayed_by_the_inbox(shop, item):
    (shop.directory / "fail-after-commit").touch()
    assert (order(shop, item).status, orders(shop, item)) == (500, 1)
    retry = order(shop, item)
    (created,) = shop.db.execute("SELECT id FROM orders WHERE item = %s", [item]).fetchone()
    assert (retry.status, json.loads(retry.body), orders(shop, item)) == (201, {"id": created}, 1)


def test_failed_commit_is_no_success_and_can_be_retried(shop, item):
    shop.db.execute("INSERT INTO orders (item) VALUES (%s)", [item])
    assert order(shop, item).status == 500
    shop.db.execute("DELETE FROM orders WHERE item = %s", [item])
    assert (order(shop, item).status, orders(shop, item)) == (201, 1)


def test_inbox_refuses_other_content_under_a_key_that_the_proxy_has_forgotten(shop, item):
    statuses = [post(shop.service_port, "/orders", {"item": item + n}, {"Idempotency-Event-Id": item}).status for n in "12"]
    assert (statuses, orders(shop, item + "2")) == ([201, 422], 0)


def test_webhook_is_verified_and_recorded_once(shop, item):
    assert (webhook(shop, item, secret="whsec_old").status, payments(shop, item)) == (403, 0)
    assert ([webhook(shop, item).status for _ in range(2)], payments(shop, item)) == ([200, 200], 1)


def test_webhook_that_fails_after_its_commit_is_recorded_once(shop, item):
    (shop.directory / "fail-after-commit").touch()
    assert ([webhook(shop, item).status for _ in range(2)], payments(shop, item)) == ([500, 200], 1)


@pytest.mark.parametrize(("scope", "status"), [(None, 200), ("function", 500)])
def test_dependency_commits_before_the_response_only_with_function_scope(shop, item, scope, status):
    shop.db.execute("INSERT INTO orders (item) VALUES (%s)", [item])
    assert order(shop, item, f"/dependency/{scope}").status == status


@pytest.mark.parametrize(("kind", "status", "effects"), [("default", 307, 2), ("see-other", 303, 1)])
def test_redirect_after_an_effect_must_be_303(shop, item, kind, status, effects):
    assert ([order(shop, item, f"/redirect/{kind}").status for _ in range(2)], payments(shop, item)) == ([status] * 2, effects)


def test_trailing_slash_redirects_to_the_proxy(shop, item):
    for replayed in False, True:
        redirect = order(shop, item, "/orders/")
        assert (redirect.status, redirect.headers["Location"]) == (307, f"http://127.0.0.1:{shop.port}/orders")
        assert (order(shop, item).replayed, orders(shop, item)) == (replayed, 1)


def test_validation_error_is_stored_so_a_correction_needs_a_new_key(shop, item):
    invalid = [order(shop, item, body={"item": 1}) for _ in range(2)]
    assert [(response.status, response.replayed) for response in invalid] == [(422, False), (422, True)]
    assert (order(shop, item).status, orders(shop, item)) == (422, 0)
    assert (order(shop, item, key=f"{item}-2").status, orders(shop, item)) == (201, 1)
