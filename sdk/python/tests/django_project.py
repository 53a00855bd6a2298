"""The views and tests of a Django project with ATOMIC_REQUESTS. test_transactions.py runs it with pytest-django."""

import asyncio
from uuid import uuid4

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django import test
from django.db import connection, connections, transaction
from django.http import JsonResponse
from django.urls import path
from harness import fails_with, never

import warifu
from warifu.inbox import Inbox

client, async_client = warifu.Client(timeout=30), warifu.AsyncClient(timeout=30)
committing = pytest.mark.django_db(transaction=True, databases="__all__")


def insert(order_id):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO effects VALUES (%s)", [order_id])
    return order_id


def rows(order_id):
    with connection.cursor() as cursor:
        return cursor.execute("SELECT count(*) FROM effects WHERE id = %s", [order_id]).fetchone()[0]


create = client.once("orders", event_id="order_id")(insert)


@async_client.once("orders", event_id="order_id")
async def create_async(order_id):
    return await sync_to_async(insert)(order_id)


def order(request, order_id):
    create(order_id)
    raise OSError("the request fails after its write")


def order_through_async_code(request, order_id):
    async_to_sync(create_async)(order_id)
    raise OSError("the request fails after its write")


@transaction.non_atomic_requests
async def order_in_async_view(request, order_id):
    await create_async(order_id)
    await sync_to_async(create)(order_id)
    with fails_with("IN_TRANSACTION"):
        await sync_to_async(transaction.atomic(create))(order_id)
    return JsonResponse({})


urlpatterns = [path(f"{view.__name__}/<order_id>", view) for view in (order, order_through_async_code, order_in_async_view)]


@pytest.fixture(scope="session")
def django_db_setup():
    """The databases exist already."""


@pytest.fixture
def event():
    return warifu.Event("orders", str(uuid4()))


@committing
@pytest.mark.parametrize("view", ["order", "order_through_async_code"])
@pytest.mark.parametrize("get", [test.Client().get, async_to_sync(test.AsyncClient().get)], ids=["WSGI", "ASGI"])
def test_failed_request_leaves_no_completed_event_without_its_row(get, view, event):
    with pytest.raises(Exception) as caught:
        get(f"/{view}/{event.id}")
    create(event.id)
    assert rows(event.id) == 1
    assert (caught.value.kind, warifu.disposition(caught.value).action) == ("IN_TRANSACTION", "NACK")


@committing
def test_async_view_is_refused_only_inside_an_atomic_block(event):
    for get in test.Client().get, async_to_sync(test.AsyncClient().get):
        assert get(f"/order_in_async_view/{event.id}").status_code == 200
    assert rows(event.id) == 1


@committing
def test_new_event_loop_on_the_thread_of_async_to_sync_does_not_wait_for_itself(event):
    @sync_to_async
    def nested():
        return asyncio.run(async_client.do(event, lambda _: 1)).value

    assert async_to_sync(nested)() == 1


@committing
def test_atomic_block_of_any_alias_is_refused_unless_the_effect_is_outside_it(event):
    with transaction.atomic("other"):
        with fails_with("IN_TRANSACTION"):
            client.do(event, never)
        assert client.do(event, lambda _: 1, outside_transaction=True).value == 1
        assert async_to_sync(async_client.do)(event, never, outside_transaction=True).replayed


@committing
def test_batch_in_an_atomic_block_is_refused_unless_the_effect_is_outside_it(event):
    with transaction.atomic():
        for do_batch in client.do_batch, async_to_sync(async_client.do_batch):
            assert [entry.kind for entry in do_batch([event], never)] == ["IN_TRANSACTION"]
            assert do_batch([event], lambda items: items[0].complete(1), outside_transaction=True)[0].value == 1


@committing
def test_connection_without_autocommit_is_refused(event):
    transaction.set_autocommit(False)
    with fails_with("IN_TRANSACTION"):
        create(event.id)
    transaction.set_autocommit(True)
    connections["other"].close()
    with pytest.MonkeyPatch.context() as patch, fails_with("IN_TRANSACTION"):
        patch.setitem(connections.settings["other"], "AUTOCOMMIT", False)  # the handler would connect
        create(event.id)


@committing
def test_handler_may_commit_its_own_transaction(event):
    client.do(event, lambda _: transaction.atomic(insert)(event.id))
    assert rows(event.id) == 1


@committing
def test_inbox_works_inside_an_atomic_block(event):
    with transaction.atomic():
        Inbox(redelivery_window=60).apply(connection, event, lambda: insert(event.id))
    assert rows(event.id) == 1


@pytest.mark.django_db
def test_transaction_of_pytest_django_does_not_count(event):
    assert create(event.id) == create(event.id)
    assert rows(event.id) == 1


class TestTransactionOfTestCase(test.TestCase):
    async def test_does_not_count(self):
        await create_async(str(uuid4()))
        await sync_to_async(create)(str(uuid4()))

    def test_does_not_hide_that_of_a_request(self):
        with fails_with("IN_TRANSACTION"):
            self.client.get(f"/order/{uuid4()}")
