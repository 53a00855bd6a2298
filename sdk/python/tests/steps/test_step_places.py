"""Steps in a decorated function, around an inbox's transaction and in FastAPI. Celery and gevent have their own files."""

import asyncio
import json
import threading
from contextlib import closing
from http.client import HTTPConnection

import fastapi
import psycopg
import pytest
import uvicorn
from harness import TIMEOUT, fails_with, free_port, until
from step_clients import fail

import warifu
from warifu.inbox import Inbox

INBOX = Inbox(redelivery_window=3600)


def test_inbox_transaction_works_as_a_step(warifu_fake, database_url, event):
    """The first attempt fails after its commit, before the step's result is saved."""

    def write(db):
        db.execute("INSERT INTO effects VALUES (%s)", [event.id])
        return "row"

    def transaction():
        with psycopg.connect(database_url) as db:
            result = INBOX.apply(db, warifu.Event("stock", warifu.step_key()), lambda: write(db))
        return result.value if result.replayed else fail(ConnectionError())

    pytest.raises(ConnectionError, warifu.Client().do, event, lambda _: warifu.step("reserve", transaction))
    warifu_fake.expire_leases()
    assert warifu.Client().do(event, lambda _: warifu.step("reserve", transaction)).value == "row"
    with psycopg.connect(database_url) as db:
        assert db.execute("SELECT count(*) FROM effects WHERE id = %s", [event.id]).fetchone() == (1,)


def test_step_inside_a_transaction_is_refused_unless_its_effect_is_elsewhere(warifu_fake, database_url, event):
    def steps():
        with fails_with("IN_TRANSACTION"):
            warifu.step("write", lambda: pytest.fail("it ran"))
        with fails_with("IN_TRANSACTION"):
            asyncio.run(warifu.async_step("write", lambda: pytest.fail("it ran")))
        return warifu.step("charge", lambda: 1, outside_transaction=True)

    with psycopg.connect(database_url) as db:
        assert warifu.Client().do(event, lambda _: INBOX.apply(db, event, steps).value).value == 1


def test_decorated_routes_of_fastapi_continue_after_their_finished_steps(other, server, event):
    app, charges, port = fastapi.FastAPI(), [], free_port()
    app.add_exception_handler(warifu.WarifuError, lambda *_: fastapi.responses.JSONResponse("again", 503))

    def mail():
        if warifu.current_grant().attempt == 1:
            raise warifu.Retryable

    @app.post("/blocking/{order}")
    @other.once("blocking-route", event_id="order")
    def blocking(order: str):
        receipt = warifu.step("charge", lambda: charges.append(order) or len(charges), hold=True)
        warifu.step("mail", mail)
        return receipt

    @app.post("/async/{order}")
    @warifu.AsyncClient(server.url, api_key=server.key).once("async-route", event_id="order")
    async def asynchronous(order: str):
        receipt = await warifu.async_step("charge", lambda: asyncio.sleep(0, charges.append(order) or len(charges)), hold=True)
        await warifu.async_step("mail", lambda: asyncio.to_thread(mail))
        return receipt

    def post(route):
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
            connection.request("POST", f"/{route}/{event.id}")
            return json.load(connection.getresponse())

    service = uvicorn.Server(uvicorn.Config(app, "127.0.0.1", port, log_config=None))
    (thread := threading.Thread(target=service.run)).start()
    try:
        until(lambda: service.started)
        assert [post(route) for route in ("blocking", "async") for _ in range(3)] == ["again", 1, 1, "again", 2, 2]
    finally:
        service.should_exit = True
        thread.join()
