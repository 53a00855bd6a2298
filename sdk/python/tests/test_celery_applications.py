"""Whole applications under the `celery` command: their start, concurrency, Django, and SQS."""

import json
import re
import socket
import subprocess
import sys
import time
import uuid

import boto3
import celery
import pytest
import redis
from harness import ENV, ROOT, TIMEOUT, Process, free_port, until

import warifu

CELERY = [sys.executable, "-m", "celery", "-A", "tasks"]
WORKER = [*CELERY, "worker", "-P", "solo", "-l", "info", "--without-mingle", "--without-gossip", "--without-heartbeat"]
(GUIDE,) = re.findall(r"(?ms)^```python\n(.*?)^```", (ROOT / "docs/build/celery.md").read_text())
GUIDE_BROKER = "redis://127.0.0.1:6379"


@pytest.fixture
def env(server):
    return ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key}


def test_worker_refuses_an_event_id_without_the_base_class(tmp_path, env):
    """Without `base=`, nothing in the program imports Warifu."""
    program = GUIDE.replace("base=WarifuTask, ", "").replace("from warifu.celery import WarifuTask", "")
    (tmp_path / "tasks.py").write_text(program.replace(GUIDE_BROKER, "memory://"))
    with Process(WORKER, tmp_path / "log", cwd=tmp_path, env=env) as worker:
        assert worker.expect(r"ready\.|tasks\.charge.*base=WarifuTask")[0] != "ready."
        assert worker.child.wait(TIMEOUT) == 1


def test_worker_names_every_bad_option_and_does_not_start(tmp_path, env):
    bad = {"event_id": "order", "consumer": "a b", "digests": "x", "lease": "30", "recovery": 1, "wait_max": None, "client": 1}
    program = GUIDE.replace(GUIDE_BROKER, "memory://") + "def body(order_id): pass\n"
    for option, value in bad.items():
        program += f"app.task(base=WarifuTask, name='bad-{option}', {option}={value!r})(body)\n"
    program += "app.task(base=type('Other', (app.Task,), {'event_id': None}), name='other', event_id=1)(body)\n"
    (tmp_path / "tasks.py").write_text(program)
    with Process(WORKER, tmp_path / "log", cwd=tmp_path, env=env) as worker:
        until(lambda: worker.child.poll() is not None or "ready." in worker.log.read_text())
        assert worker.child.poll() == 1
        assert dict(re.findall(r"task '(\S+)': (\w+)", worker.log.read_text())) == {f"bad-{option}": option for option in bad}


def test_command_lists_the_consumer_that_an_operator_configures(tmp_path, env, server):
    program = GUIDE.replace(GUIDE_BROKER, "memory://").replace("base=", "name='billing: charge', base=")
    (tmp_path / "tasks.py").write_text(program)
    listing = subprocess.check_output([*CELERY, "warifu-consumers"], cwd=tmp_path, env=env, text=True, timeout=TIMEOUT)
    consumer, name = listing.strip().split("\t")
    server.cli("consumers", "put", consumer, "--on-lease-loss", "HOLD", "--reason", "a test", "--yes")
    subprocess.check_call([sys.executable, "-c", "import tasks; tasks.charge('listed')"], cwd=tmp_path, env=env, timeout=TIMEOUT)
    assert (name, server.state(warifu.Event(consumer, "listed"))) == ("billing: charge", "COMPLETED")


END_TOGETHER = """
import threading
from celery import signals
barrier = threading.Barrier(150)
signals.task_postrun.connect(lambda **_: barrier.wait(), weak=False)
"""


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["gevent", "threads"])
def test_tasks_that_end_together_do_not_exhaust_the_redis_connections(tmp_path, env, redis_url, pool):
    """The concurrency is above both kombu's limit of 10 connections and the result backend's limit of 100."""
    queue, store, tasks = str(uuid.uuid4()), redis.Redis.from_url(redis_url), 300
    program = GUIDE.replace(f'"{GUIDE_BROKER}"', f"{redis_url!r}, backend={redis_url!r}")
    (tmp_path / "tasks.py").write_text(program + END_TOGETHER)
    with celery.Celery(broker=redis_url, set_as_current=False) as app:
        keys = [f"celery-task-meta-{app.send_task('tasks.charge', [f'{queue}-{n}'], queue=queue)}" for n in range(tasks)]
    command = [pool if word == "solo" else word for word in WORKER]
    with Process([*command, "-c", "150", "-Q", queue], tmp_path / "log", cwd=tmp_path, env=env) as worker:
        until(lambda: store.exists(*keys) == tasks or "MaxConnectionsError" in worker.log.read_text())
        assert worker.log.read_text().count("MaxConnectionsError") == 0
        assert {json.loads(result)["status"] for result in store.mget(keys)} == {"SUCCESS"}


@pytest.mark.parametrize(
    ("on_redis", "options", "given", "limit"),
    [
        (True, "base=WarifuTask", {"visibility_timeout": 60}, 2**31),
        (True, "base=WarifuTask", {"max_connections": 20}, 20),
        (True, "", {}, None),
        (False, "base=WarifuTask", {}, None),
    ],
)
def test_worker_lifts_only_the_default_redis_limit(tmp_path, env, redis_url, on_redis, options, given, limit):
    """The settings have a namespace, as in Django."""
    program = GUIDE.replace(GUIDE_BROKER, redis_url if on_redis else "memory://")
    program = program.replace('base=WarifuTask, event_id="order_id"', options)
    program += f"app.config_from_object({ {'CELERY_BROKER_TRANSPORT_OPTIONS': given} }, namespace='CELERY')\n"
    program += "import json; app.Worker(pool='solo'); print(json.dumps(app.connection_for_read().transport_options))\n"
    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, env=env, timeout=TIMEOUT)
    assert json.loads(output) == given | ({"max_connections": limit} if limit else {})


DJANGO_VIEW = """
import django, sys
from django.db import transaction
from tasks import charge
django.setup()
for order, rollback in ("rolled-back", True), (sys.argv[1], False), (sys.argv[1], False):
    with transaction.atomic():
        charge.delay_on_commit(order)
        transaction.set_rollback(rollback)
"""


def test_guide_task_is_sent_on_commit_in_django(tmp_path, env, redis_url):
    (tmp_path / "tasks.py").write_text(GUIDE.replace(GUIDE_BROKER, f"{redis_url}/2"))
    (tmp_path / "shop.py").write_text("DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}}")
    env, order = env | {"DJANGO_SETTINGS_MODULE": "shop"}, str(uuid.uuid4())
    subprocess.run([sys.executable, "-c", DJANGO_VIEW, order], cwd=tmp_path, env=env, timeout=TIMEOUT, check=True)
    with Process(WORKER, tmp_path / "log", cwd=tmp_path, env=env) as worker:
        worker.expect(rf"(?s)(succeeded [^\n]*r-{order}.*){{2}}")
        assert re.findall(r"charging (\S+)", worker.log.read_text()) == [order]


AWS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_EC2_METADATA_DISABLED": "true"}


@pytest.fixture(scope="module")
def moto(tmp_path_factory):
    """The address of an SQS emulator."""
    python, port = ROOT / ".tools/brokers/moto/bin/python", str(free_port())
    assert python.exists(), "run '.ci/brokers moto'"
    command = [python, ROOT / "sdk/go/brokers/conformance/testdata/moto_server.py", port]
    with Process(command, tmp_path_factory.mktemp("moto") / "log", env=ENV | AWS) as process:

        def listens():
            assert process.child.poll() is None
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", int(port))) == 0

        until(listens)
        yield f"127.0.0.1:{port}"


@pytest.mark.slow
@pytest.mark.parametrize(("suffix", "options"), [("", {}), (".fifo", {"visibility_timeout": "10"})])
def test_waiting_message_does_not_multiply_on_sqs(tmp_path, env, moto, proxy, monkeypatch, suffix, options):
    """The queue exists already, and hides a message for 10 s. The options of the standard queue do not say so."""
    aws = AWS | {"AWS_ENDPOINT_URL": f"http://{moto}"}
    for name, value in aws.items():
        monkeypatch.setenv(name, value)
    sqs, queue = boto3.client("sqs", "us-east-1", endpoint_url=f"http://{moto}"), f"{uuid.uuid4()}{suffix}"
    url = sqs.create_queue(QueueName=queue, Attributes={"VisibilityTimeout": "10"} | ({"FifoQueue": "true"} if suffix else {}))
    options = options | {"wait_time_seconds": 1, "is_secure": False, "region": "us-east-1"}
    options["predefined_queues"] = {queue: {"url": url["QueueUrl"]}}
    settings = {"broker_url": f"sqs://test:test@{moto}", "broker_transport_options": options, "task_default_queue": queue}
    (tmp_path / "tasks.py").write_text(f"{GUIDE}app.conf.update({settings!r})\n")
    sender = celery.Celery(set_as_current=False)
    sender.conf.update(settings)

    # The disposition's delay is a minute, and the header says that the countdown has had time to grow.
    proxy.rewrite["Claim"] = lambda *_: (401, json.dumps({"code": "unauthenticated"}).encode())
    sender.send_task("tasks.charge", [queue], headers={"warifu_wait": {"since": time.time(), "count": 4}})
    with Process(WORKER, tmp_path / "log", cwd=tmp_path, env=env | aws | {"WARIFU_URL": proxy.url}) as worker:
        worker.expect(r"\] ignored")
        proxy.rewrite.clear()
        worker.expect(r"\] succeeded")
        counts = "ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed"
        until(
            lambda: {*sqs.get_queue_attributes(QueueUrl=url["QueueUrl"], AttributeNames=counts)["Attributes"].values()} == {"0"}
        )
        log = worker.log.read_text()
    assert (log.count("] received"), log.count("charging")) == (log.count("] ignored") + 1, 1)
