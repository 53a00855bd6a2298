"""Real Celery workers on Redis, with a real server.

The tasks are in celery_tasks.py, and `key` is their event ID unless they use Celery's task ID:

- charge returns its amount, and by_task_id returns its number of runs.
- gated runs until Redis has gate/KEY. Its lease is 3 s, and it may not retry.
- flaky (at most 2 automatic retries) and plain (none) first end in the way that `how` names. Their lease is 300 s.
- gated and flaky return Celery's retry count, so 0 means that no retry was used.
"""

import json
import os
import signal
import sys
import threading
import uuid
from decimal import Decimal
from pathlib import Path

import celery
import pytest
import redis
from harness import ALL, ENV, TIMEOUT, FaultProxy, Process, fails_with, until

import warifu
from warifu.celery import WarifuTask

TESTS = Path(__file__).parent


class Cluster:
    """A set of workers with its own queue, and its own proxy in front of Warifu."""

    def __init__(self, server, proxy, redis_url, hold_consumer, directory):
        self.proxy, self._directory, self._queue = proxy, directory, str(uuid.uuid4())
        self._env = {"REDIS_URL": redis_url, "QUEUE": self._queue, "HOLD_CONSUMER": hold_consumer}
        self._env |= {"WARIFU_URL": proxy.url, "WARIFU_API_KEY": server.key}
        self.store = redis.Redis.from_url(redis_url)
        self.app = celery.Celery(broker=redis_url, backend=redis_url, set_as_current=False)

    def worker(self, pool="prefork", *extra):
        flags = ["-P", pool, "-c", "2", "-l", "info", "--without-mingle", "--without-gossip", *extra]
        command = [sys.executable, "-m", "celery", "-A", "celery_tasks", "worker", "-n", f"{uuid.uuid4()}@test", *flags]
        return Process(command, self._directory / f"{uuid.uuid4()}.log", cwd=TESTS, env=ENV | self._env)

    def task(self, name, *args, **kwargs):
        return self.app.signature(name, args, kwargs, queue=self._queue)

    def run(self, name, *args, **kwargs):
        return self.task(name, *args, **kwargs).delay().get(TIMEOUT)

    def runs(self, key):
        return int(self.store.get(f"runs/{key}") or 0)

    def ignored(self, task_id):
        """Counts the deliveries that ended in Celery's Ignore: replaced, skipped, or sent again to wait."""
        return sum(log.read_text().count(f"{task_id}] ignored") for log in self._directory.iterdir())

    def claims(self, key):
        return sum(request["eventId"] == key for request in self.proxy.requests["Claim"])


@pytest.fixture(scope="module")
def new_cluster(server, redis_url, hold_consumer, tmp_path_factory):
    return lambda proxy: Cluster(server, proxy, redis_url, hold_consumer, tmp_path_factory.mktemp("celery"))


@pytest.fixture(scope="module")
def cluster(new_cluster, server):
    with FaultProxy(server.url) as proxy, (cluster := new_cluster(proxy)).worker():
        yield cluster


@pytest.fixture
def key():
    return str(uuid.uuid4())


def test_second_task_for_an_order_gets_the_first_result(cluster, key):
    assert [cluster.run("charge", key, 5), cluster.run("charge", order=key, amount=5)] == [Decimal(5)] * 2
    with fails_with("MISMATCH"):
        cluster.run("charge", key, 6)
    assert cluster.runs(key) == 1


def test_redelivered_chain_runs_each_task_once(cluster, key):
    """Each delivery claims the last step again, but the two steps together run only twice."""
    steps = [cluster.task("by_task_id", key=key).set(task_id=f"{key}-{n}") for n in (1, 2)]
    for delivery in 1, 2:
        result = celery.chain(steps, app=cluster.app).delay()
        assert (result.get(TIMEOUT), cluster.claims(f"{key}-2"), cluster.runs(key)) == (2, delivery, 2)
        result.forget()


@pytest.mark.parametrize("pool", ["prefork", *(pytest.param(pool, marks=pytest.mark.slow) for pool in ("threads", "gevent"))])
def test_duplicate_waits_out_the_holder_without_using_a_retry(new_cluster, proxy, key, pool):
    with (cluster := new_cluster(proxy)).worker(pool):
        results = [cluster.task("gated", key).delay() for _ in range(2)]
        until(lambda: cluster.claims(key) >= 5)  # by then, the first lease would have expired
        cluster.store.set(f"gate/{key}", 1)
        assert ([result.get(TIMEOUT) for result in results], cluster.runs(key)) == ([0, 0], 1)


@pytest.mark.parametrize(
    ("name", "how"),
    [("flaky", how) for how in ("retry", "retry without an exception", "autoretry", "Retryable")]
    + [("plain", "requeue"), ("plain", "Retryable")],
)
def test_celery_retry_releases_the_event(cluster, key, server, name, how):
    cluster.task(name, key, how).delay()
    until(lambda: server.state(warifu.Event(name, key)) == "COMPLETED")  # long before the lease's end
    assert cluster.runs(key) == 2


@pytest.mark.parametrize("fault", ["killed between steps", "killed in the charge", "error in the charge"])
def test_task_continues_after_its_finished_steps_without_a_retry(cluster, key, fault):
    assert cluster.run("checkout", key, fault) == [Decimal("12.50"), 0]
    assert [cluster.runs(f"{key}/{name}") for name in ("reserve", "charge", "mail")] == [1, 1, 1]


def test_replacement_does_not_count_as_a_retry_under_autoretry(cluster, key):
    assert (cluster.run("flaky", key, "replace"), cluster.runs(key)) == (0, 2)


def test_task_out_of_retries_fails_and_can_be_sent_again(cluster, key):
    # The first send uses up its 3 runs. The second succeeds in the 4th run, with no retry of its own.
    with pytest.raises(ConnectionError):
        cluster.run("flaky", key, "autoretry", failures=3)
    assert (cluster.run("flaky", key, "autoretry", failures=3), cluster.runs(key)) == (0, 4)


def test_other_exception_fails_the_task_and_keeps_the_lease(cluster, key, server):
    pytest.raises(ConnectionError, cluster.run, "plain", key, "error")
    assert server.state(warifu.Event("plain", key)) == "IN_PROGRESS"


def test_rejection_is_replayed_and_never_retried(cluster, key):
    for _ in range(2):
        with pytest.raises(warifu.RejectedError) as caught:
            cluster.run("flaky", key, "Reject")
        assert (caught.value.value, cluster.runs(key)) == ("declined", 1)


def test_duplicate_of_a_replaced_task_sends_no_second_replacement(cluster, key):
    # The task and its replacement each run once. The duplicate continues its own chain, whose last task returns 1.
    assert cluster.run("plain", key, "replace") == 1
    duplicate = cluster.task("plain", key, "replace") | cluster.task("by_task_id", key=f"{key}/next")
    assert duplicate.delay().get(TIMEOUT) == 1
    assert (cluster.runs(key), cluster.runs(f"{key}/replacement")) == (1, 1)


def test_redelivery_of_a_replaced_task_is_ignored(cluster, key):
    task = cluster.task("plain", key, "replace").set(task_id=key)
    assert task.delay().get(TIMEOUT) == 1
    task.delay()
    until(lambda: cluster.ignored(key) == 2)  # the replaced first delivery, and the redelivery
    assert (cluster.runs(key), cluster.runs(f"{key}/replacement")) == (1, 1)


@pytest.mark.parametrize("how", ["itself", "chain", "chord"])
def test_replacement_continues_its_event_once(cluster, key, how):
    # The task replaces itself twice, which makes 3 runs. The duplicate adds none.
    assert [cluster.run("paged", key, how), cluster.run("paged", key, how), cluster.runs(key)] == ["done", "done", 3]


@pytest.mark.parametrize("name", ["Before", "After", "Delegating"])
def test_task_class_that_overrides_call_is_deduplicated(cluster, key, name):
    first = cluster.task(name, key).delay()
    # The override returns "in context" and the ID of the task that ran. The duplicate gets the first task's ID.
    assert [first.get(TIMEOUT), cluster.run(name, key), cluster.runs(key)] == [["in context", first.id]] * 2 + [1]


def test_map_deduplicates_its_items_and_waits_for_their_holder(cluster, key):
    cluster.task("gated", key).delay()
    until(lambda: cluster.runs(key))
    cluster.store.set(f"gate/{key}-new", 1)
    mapped = cluster.task("celery.map", task=cluster.task("gated"), it=[f"{key}-new", f"{key}-new", key]).delay()
    until(lambda: cluster.ignored(mapped.id))
    cluster.store.set(f"gate/{key}", 1)
    assert (mapped.get(TIMEOUT), cluster.runs(key), cluster.runs(f"{key}-new")) == ([0, 0, 0], 1, 1)


@pytest.mark.parametrize(("method", "name", "flags"), [("Claim", "hard_limit", []), ("Complete", "charge", ["--time-limit=4"])])
def test_hard_time_limit_outlasts_a_silent_server(new_cluster, proxy, key, method, name, flags):
    """The client stops waiting before the task's or the worker's 4 s limit, at which Celery would drop the task."""
    ended = threading.Event()
    proxy.rewrite[method] = lambda _, forward: ended.wait(TIMEOUT) and forward()
    with (cluster := new_cluster(proxy)).worker("prefork", *flags):
        first = cluster.task(name, key).delay()
        until(lambda: first.ready() or cluster.ignored(first.id))
        ended.set()
        assert [first.get(TIMEOUT), cluster.run(name, key)] == [1, 1]


def test_task_that_replaces_itself_is_not_a_duplicate(cluster, key):
    assert (cluster.run("countdown", key, 2), cluster.runs(key)) == ("done", 3)  # the task and its 2 replacements


def test_duplicate_does_not_overwrite_a_large_result_in_celery(cluster, key):
    # Warifu does not store a result this large, so the duplicate must be ignored and leave Celery's copy alone.
    task = cluster.task("large", key).set(task_id=key)
    assert len(task.delay().get(TIMEOUT)) == 300 << 10
    task.delay()
    until(lambda: cluster.ignored(key))
    assert cluster.runs(key) == 1


def test_task_of_a_killed_pool_process_runs_again_after_its_lease(cluster, key):
    result = cluster.task("gated", key).delay()
    until(lambda: cluster.runs(key))
    os.kill(int(cluster.store.get(f"pid/{key}")), signal.SIGKILL)
    cluster.store.set(f"gate/{key}", 1)
    assert (result.get(TIMEOUT), cluster.runs(key)) == (0, 2)


def test_task_killed_after_its_effect_is_recovered_by_lookup(cluster, key):
    assert (cluster.run("recovered", key), cluster.runs(key)) == ("found", 1)


@pytest.mark.slow
def test_task_of_a_killed_worker_is_finished_by_the_next(new_cluster, proxy, key):
    with (cluster := new_cluster(proxy)).worker():
        result = cluster.task("gated", key).delay()
        until(lambda: cluster.runs(key))
    cluster.store.set(f"gate/{key}", 1)
    with cluster.worker():
        assert (result.get(300), cluster.runs(key)) == (0, 2)  # Celery looks for unacknowledged messages every 100 s


def test_cut_connection_neither_repeats_nor_loses_a_task(new_cluster, proxy, key, server):
    """The outage outlasts the lease, and the completion gets through only after the waiting duplicate has."""
    with (cluster := new_cluster(proxy)).worker():
        first = cluster.task("gated", key).delay()
        until(lambda: cluster.runs(key))
        proxy.cut = True
        duplicate, new = cluster.task("gated", key).delay(), cluster.task("charge", f"{key}-new").delay()
        until(lambda: cluster.store.get(f"lost/{key}") == b"1")  # the task sees that its lease is lost
        cluster.store.set(f"gate/{key}", 1)
        assert first.get(TIMEOUT) == 0

        # After an outage, a waiting task first probes with a Reconcile call. Completions are dropped until then.
        def probe(body, forward):
            (item,) = json.loads(body)["items"]
            if item["eventId"] == key and item["attemptId"] not in claimed:
                proxy.lose_requests.clear()
            return forward()

        claimed = {request["attemptId"] for request in proxy.requests["Claim"]}
        proxy.lose_requests["Complete"], proxy.rewrite["Reconcile"], proxy.cut = ALL, probe, False
        assert [duplicate.get(TIMEOUT), new.get(TIMEOUT)] == [0, 1]
        assert (cluster.runs(key), cluster.runs(f"{key}-new")) == (1, 1)


def test_task_fails_with_its_last_error_after_wait_max(new_cluster, proxy, key):
    """The task "impatient" waits for Warifu for at most 1 s."""
    proxy.cut = True
    with (cluster := new_cluster(proxy)).worker("solo"), fails_with("UNAVAILABLE"):
        cluster.run("impatient", key)
    assert cluster.runs(key) == 0


def test_eager_and_direct_calls_are_deduplicated(warifu_fake):
    app, runs = celery.Celery(broker="memory://", set_as_current=False), []

    @app.task(base=WarifuTask, bind=True, event_id="order", shared=False)
    def charge(self, order, nested=False):
        runs.append(order)
        return nested or self(order, nested=True)

    # The first eager call runs, and so does its nested call for the same event. Later calls for order 7 are duplicates.
    assert [charge.apply([7]).get(), charge.apply([7]).get()] == [True, True]
    assert (runs, warifu_fake.state(charge.name, "7")) == ([7, 7], "COMPLETED")
    assert ([charge(order, nested=True) for order in (7, 8, 8)], runs) == ([True] * 3, [7, 7, 8])


def test_retry_in_a_direct_call_releases_only_its_own_event(warifu_fake):
    app = celery.Celery(broker="memory://", set_as_current=False)

    @app.task(base=WarifuTask, bind=True, event_id="order", shared=False)
    def charge(self, order):
        if order == "inner":
            self.retry(exc=ConnectionError())
        with pytest.raises(ConnectionError):
            self("inner")

    charge("outer")
    assert [warifu_fake.state(charge.name, order) for order in ("inner", "outer")] == ["RELEASED", "COMPLETED"]
