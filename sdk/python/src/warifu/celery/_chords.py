"""Keeps a chord from counting one member twice.

Celery's Redis backend counts the IDs of a chord's members, and most other backends poll for their results.
Memcached, DynamoDB and Cloud Storage only add 1 to a counter whenever a member ends.
"""

import celery
from celery import states


def is_counted(task: celery.Task[..., object]) -> bool:
    """Reports whether the end of the task's request will increment a chord's counter."""
    return bool(task.request.chord) and bool(getattr(task.backend, "implements_incr", False))


def leave_if_ended(task: celery.Task[..., object]) -> None:
    """Takes the request out of its chord if another delivery has stored its end, after which Celery counts it."""
    if not is_counted(task):
        return
    stored = task.backend.get_task_meta(str(task.request.id), cache=False)
    if stored["status"] in states.READY_STATES and stored.get("group_id") == task.request.group:  # an ID can be reused
        task.request.chord = None
