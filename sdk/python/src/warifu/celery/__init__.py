"""A Celery task class that runs each task once. It needs the extra `warifu[celery]`."""

from celery import signals

from warifu.celery import _worker
from warifu.celery._task import WarifuTask

__all__ = ["WarifuTask"]

signals.worker_init.connect(_worker.start)
signals.worker_process_shutdown.connect(_worker.stop_process)
