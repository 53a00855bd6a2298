"""The start and the end of a worker. A worker whose tasks have wrong options does not start."""

from collections.abc import Iterator

import celery
from celery.worker import WorkController

from warifu import Client, Recovery
from warifu.celery._core import NAME, close_all, event_reader, is_step_recovery
from warifu.celery._delivery import worker_settings
from warifu.celery._task import WarifuTask

_UNLIMITED = 2**31  # redis-py reads None as 100


def start(sender: WorkController, **_: object) -> None:
    worker_settings["time_limit"] = sender.time_limit  # type: ignore[attr-defined]  # the stubs lack it
    problems = [f"task {name!r}: {problem}" for name, task in sender.app.tasks.items() for problem in _problems(task)]
    if problems:  # Celery only logs a signal handler's Exception
        raise SystemExit("\n".join(["Warifu stopped the worker. Correct these options, and start it again:", *problems]))
    if any(isinstance(task, WarifuTask) for task in sender.app.tasks.values()):
        _lift_redis_connection_limit(sender.app)


def stop_process(**_: object) -> None:
    """A pool process ends with os._exit, which skips the exit handlers."""
    close_all()


def _lift_redis_connection_limit(app: celery.Celery) -> None:
    """Keeps acknowledgements from taking the connection that a new message needs.

    kombu pops a message, and then records it as unacknowledged. If its pool of 10 connections is in use, that step
    raises, and the message is lost. Under gevent and eventlet, all tasks can acknowledge at once through that pool.
    The pool opens connections only on demand, so the worker's concurrency bounds it, also after `pool_grow`.
    """
    with app.connection_for_read() as connection:  # it connects only on use
        if connection.transport.driver_type == "redis":
            # In place, because a setting with a namespace, as in Django, would hide an assigned one.
            app.conf.broker_transport_options.setdefault("max_connections", _UNLIMITED)


def _problems(task: celery.Task[..., object]) -> Iterator[str]:
    if isinstance(task, WarifuTask):
        yield from _wrong_options(task)
    elif _has_stray_event_id(type(task)):
        yield "event_id has no effect, so duplicates would run; add base=WarifuTask, from warifu.celery"


def _has_stray_event_id(cls: type) -> bool:
    """Reports whether the task's decorator got an `event_id` that its base class does not know."""
    given = vars(cls).get("_decorated") and vars(cls).get("event_id")
    return bool(given) and not any(hasattr(base, "event_id") for base in cls.__bases__)


def _wrong_options(task: WarifuTask) -> Iterator[str]:
    event_id, digests = type(task).event_id, type(task).digests
    if not isinstance(task.consumer_name, str) or not NAME.fullmatch(task.consumer_name):
        yield "consumer must be 1-128 characters of [A-Za-z0-9._/-]"
    if isinstance(event_id, str) and event_id:
        try:
            event_reader(task.run, task.consumer_name, event_id, None)
        except TypeError as error:
            yield str(error)
    elif event_id and not callable(event_id):
        yield "event_id must be a function, or name a parameter"
    if digests and not callable(digests):
        yield "digests must be a function of the task's arguments"
    if task.lease is not None and not (isinstance(task.lease, int | float) and 1 <= task.lease <= 86400):
        yield "lease must be a number of seconds from 1 to 86400"
    yield from _wrong_lookups(task)
    if not isinstance(task.wait_max, int | float):
        yield "wait_max must be a number of seconds"
    if not isinstance(task.client, Client):
        yield "client must be a warifu.Client"


def _wrong_lookups(task: WarifuTask) -> Iterator[str]:
    if task.recovery and not isinstance(task.recovery, Recovery):
        yield "recovery must be a warifu.Recovery"
    if task.step_recovery and not is_step_recovery(task.step_recovery):
        yield "step_recovery must map step names to warifu.Recovery"
