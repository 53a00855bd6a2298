"""Runs delayed jobs on one background thread."""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from queue import Empty

from warifu import _threads
from warifu._result import log

Job = Callable[[], object]

_TICK = 0.02  # the jobs of one tick run together, so that their calls share a batch


class Scheduler:
    """A job must not block, because it would delay the renewals."""

    def __init__(self) -> None:
        self._lock = _threads.new_lock()
        self._doorbell = _threads.new_doorbell()
        self._jobs_by_tick: dict[int, dict[Job, None]] = {}
        self._tick_by_job: dict[Job, int] = {}
        self._wake_at: float | None = None  # None while no thread runs

    def add(self, job: Job, delay: float) -> None:
        """Schedules a job, or moves it if it is scheduled. Raises OVERLOADED if the process is out of threads."""
        tick = math.ceil((time.monotonic() + delay) / _TICK)
        with self._lock:
            if self._wake_at is None:
                _threads.start(self._run)
                self._wake_at = 0
            elif tick * _TICK < self._wake_at:
                self._doorbell.put(None)
                self._wake_at = 0
            self._remove(job)
            self._jobs_by_tick.setdefault(tick, {})[job] = None
            self._tick_by_job[job] = tick

    def remove(self, job: Job) -> None:
        with self._lock:
            self._remove(job)

    def _remove(self, job: Job) -> None:
        if (tick := self._tick_by_job.pop(job, None)) is not None:
            del self._jobs_by_tick[tick][job]
            if not self._jobs_by_tick[tick]:
                del self._jobs_by_tick[tick]

    def _run(self) -> None:
        while (sleep := self._run_next_tick()) is not None:
            with suppress(Empty):
                self._doorbell.get(timeout=sleep)

    def _run_next_tick(self) -> float | None:
        """Returns the seconds to sleep, or None if the thread must end."""
        with self._lock:
            if not self._jobs_by_tick:
                self._wake_at = None
                return None
            tick, now = min(self._jobs_by_tick), time.monotonic()
            if tick * _TICK > now:
                self._wake_at = min(tick * _TICK, now + _threads.IDLE_MAX)
                return self._wake_at - now
            jobs = self._jobs_by_tick.pop(tick)
            for job in jobs:
                del self._tick_by_job[job]
        for job in jobs:
            try:
                job()
            except Exception:
                log.exception("a background job failed")
        return 0
