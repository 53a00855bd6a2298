"""The task class: its options, and its hooks into Celery."""

import inspect
from collections.abc import Callable, Mapping
from functools import partial, partialmethod
from typing import NoReturn

import celery
from celery.canvas import Signature

from warifu import Client, Recovery, Reject, StepError
from warifu.celery._core import Digests, EventId, open_step, open_step_error
from warifu.celery._delivery import MAPS, Delivery, Replaced, depth, retrying
from warifu.celery._names import default_consumer

_OPTIONS = ("client", "consumer", "event_id", "digests", "lease", "recovery", "step_recovery", "outside_transaction", "wait_max")


class WarifuTask(celery.Task[..., object]):
    """Use it as `@app.task(base=WarifuTask)`. The attributes below are options of that decorator."""

    acks_late = True  # with the next line, the broker redelivers the task of a killed worker
    reject_on_worker_lost = True

    client = Client()
    consumer: str | None = None  # the default comes from the task's name
    event_id: EventId | None = None  # the default is the task's ID
    digests: Digests | None = None
    lease: float | None = None
    recovery: Recovery | None = None
    step_recovery: Mapping[str, Recovery] | None = None
    outside_transaction: bool = False
    wait_max: float = 7 * 86400  # after so many seconds of waiting, a task fails with its last error

    @property
    def consumer_name(self) -> str:
        """The consumer under which the task runs."""
        return self.consumer or default_consumer(self.name)

    @classmethod
    def bind(cls, app: celery.Celery) -> celery.Celery:
        """Claims around the task's final `__call__`, because an override such as Flask's calls no base class."""
        if cls is not WarifuTask and not isinstance(inspect.getattr_static(cls, "__call__"), partialmethod):
            _inherit(cls, app.Task)
            cls.__call__ = partialmethod(_call, cls.__call__)  # type: ignore[method-assign, assignment]
        return super().bind(app)

    def retry(self, *args: object, **options: object) -> NoReturn:
        """Releases the event when the task ends, also if no retry is left. An open step or a StepError waits without one."""
        if isinstance(cause := options.get("exc"), Reject | StepError):  # autoretry_for has caught it
            raise cause
        if name := open_step():
            raise open_step_error(name) from cause if isinstance(cause, BaseException) else None
        retrying.set(self)
        return super().retry(*args, **options)  # type: ignore[misc]

    def on_replace[T](self, sig: Signature[T]) -> object:  # type: ignore[override]  # the stubs lack its value
        self.request.update(warifu_replaced=Replaced(id=self.request.id, root=self.request.root_id, depth=depth(self)))
        return super().on_replace(sig)


def _inherit(cls: type[WarifuTask], app_class: type) -> None:
    """Adds the application's task class, such as Flask's or Django's, which `base=` makes Celery leave out."""
    if issubclass(cls, app_class):
        return
    if issubclass(app_class, WarifuTask):  # its options must not move this task to another consumer or event
        for name in _OPTIONS:
            setattr(cls, name, inspect.getattr_static(cls, name))
    cls.__bases__ = (*(base for base in cls.__bases__ if not issubclass(app_class, base)), app_class)


def _call(task: WarifuTask, call: Callable[..., object], /, *args: object, **kwargs: object) -> object:
    """Replaces the task's `__call__`, which is `call`."""
    request = task.request
    direct = bool(request.called_directly or request.get("warifu_seen"))
    request.update(warifu_seen=True)
    # Celery's own __call__ would hide the worker's request behind a new one.
    custom = getattr(call, "__module__", "") not in ("celery.app.task", "celery.app.trace")
    body = partial(call, task, *args, **kwargs) if direct or custom else partial(task.run, *args, **kwargs)
    if task.name in MAPS or (direct and not task.event_id):
        return body()
    return Delivery(task, body, direct=direct).deliver(args, kwargs)
