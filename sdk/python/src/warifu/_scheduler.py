"""Runs delayed jobs on a bounded number of background threads."""

import math
import threading
import time
from collections.abc import Callable
from contextvars import Context

from warifu._result import log

Job = Callable[[], object]

_TICK = 0.02  # bounds how often the timer scans the jobs


class Scheduler:
    """Unlike an executor's, its threads keep working after the main thread has ended, and delay no exit."""

    def __init__(self, threads_max: int) -> None:
        self._slots = threading.Semaphore(threads_max)
        self._changed = threading.Condition()
        self._due: dict[Job, float] = {}
        self._wake_at = math.inf
        self._timer: threading.Thread | None = None

    def add(self, job: Job, delay: float) -> None:
        """Schedules a job, or moves it if it is scheduled."""
        with self._changed:
            self._due[job] = time.monotonic() + delay
            if self._timer is None:
                self._timer = _start(self._dispatch)
            elif self._due[job] < self._wake_at:
                self._changed.notify()

    def remove(self, job: Job) -> None:
        with self._changed:
            self._due.pop(job, None)

    def _dispatch(self) -> None:
        while jobs := self._wait_for_jobs():
            for job in jobs:
                self._slots.acquire()
                if not _start(self._run, job):
                    self._slots.release()

    def _wait_for_jobs(self) -> list[Job]:
        """Returns the jobs that are due, oldest first. The timer ends when none is scheduled."""
        with self._changed:
            while self._due:
                now = time.monotonic()
                if jobs := sorted((job for job, due in self._due.items() if due <= now), key=self._due.__getitem__):
                    for job in jobs:
                        del self._due[job]
                    return jobs
                self._wake_at = max(min(self._due.values()), now + _TICK)
                self._changed.wait(self._wake_at - now)
            self._timer = None
            return []

    def _run(self, job: Job) -> None:
        try:
            job()
        finally:
            self._slots.release()


def _start(target: Callable[..., None], *args: Job) -> threading.Thread | None:
    thread = threading.Thread(target=Context().run, args=(target, *args), name="warifu", daemon=True)
    try:
        thread.start()
    except RuntimeError as error:  # the interpreter is exiting, or the process is out of threads
        log.warning("cannot start a background thread: %s", error)
        return None
    return thread
