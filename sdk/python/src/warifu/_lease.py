"""A grant, and the renewal of its lease."""

import math
import random
import time
from contextvars import ContextVar
from dataclasses import dataclass, field

from warifu import _threads, _wire
from warifu._calls import Call
from warifu._errors import WarifuError
from warifu._event import Event
from warifu._flow import Background, Flow
from warifu._result import log
from warifu._scheduler import Job

_RENEWAL_DELAY_MIN = 0.1  # near the policy's hold_max, a renewal adds no time


class JointRenewals:
    """Schedules the renewals of a batch. Once one is due, those that have waited for half their delay leave with it."""

    def __init__(self, background: Background) -> None:
        self._background = background
        self._lock = _threads.new_lock()
        self._times: dict[Job, tuple[float, float]] = {}  # from when each job may run, and when it is due
        self._wake_at = math.inf  # no job is due before

    def add(self, job: Job, delay: float) -> None:
        now = time.monotonic()
        with self._lock:
            self._times[job] = now + delay / 2, now + delay
            self._wake_by(now + delay)

    def remove(self, job: Job) -> None:
        with self._lock:
            self._times.pop(job, None)
            if not self._times:
                self._background.scheduler.remove(self._run)
                self._wake_at = math.inf

    def _wake_by(self, due: float) -> None:
        if due < self._wake_at:
            self._background.scheduler.add(self._run, due - time.monotonic())
            self._wake_at = due

    def _run(self) -> None:
        with self._lock:
            now, self._wake_at = time.monotonic(), math.inf
            any_due = any(due <= now for _, due in self._times.values())
            jobs = [job for job, (earliest, _) in self._times.items() if any_due and earliest <= now]
            for job in jobs:
                del self._times[job]
            self._wake_by(min((due for _, due in self._times.values()), default=math.inf))
        with self._background.dispatcher.gathering("Extend"):
            for job in jobs:
                job()


class Lease:
    """Times are on the monotonic clock. They count from when a request was sent, so they never overestimate."""

    def __init__(
        self, background: Background, request: _wire.Body, sent: float, length: float, renewals: JointRenewals | None
    ) -> None:
        self._background, self._request, self._length = background, request, length
        self._scheduler = renewals or background.scheduler
        self._lock = _threads.new_lock()
        self._margin = min(length / 10, 1)  # leaves a handler time to stop before another attempt can start
        self._deadline = sent + length - self._margin
        self._renewing = True
        self._last: Call | None = None  # the last renewal
        self._schedule(1 / 3)
        background.dispatcher.add_lease(length)

    def remaining(self) -> float:
        return max(self._deadline - time.monotonic(), 0)

    def lose(self) -> None:
        with self._lock:
            self._deadline = 0

    def stop(self) -> None:
        with self._lock:
            self._renewing = False
            self._scheduler.remove(self._on_due)
        self._background.dispatcher.remove_lease(self._length)

    def _schedule(self, fraction: float) -> None:
        if self._renewing:
            delay = self.remaining() * fraction * random.uniform(0.8, 1.2)
            self._scheduler.add(self._on_due, max(delay, _RENEWAL_DELAY_MIN))

    def _on_due(self) -> None:
        with self._lock:
            if not self._renewing or not self.remaining():
                return
            # The next try is due even if this one hangs, or one frozen server could cost the lease.
            self._schedule(1 / 6)
        if not (self._last and self._last.queued):  # a second one would only lengthen the queue
            self._last = Call("Extend", self._request)
            self._background.start(self._renew(self._last))

    def _renew(self, call: Call) -> Flow[None]:
        yield call
        try:
            answer = call.answer()
            status, length = answer.enum("status", "STATUS_"), answer.seconds("leaseRemaining")
        except WarifuError as error:
            log.info("a lease of %s was not renewed: %s", self._request["consumer"], error)
            return
        with self._lock:
            if status == "STALE":
                self._deadline = 0
            elif status == "OK" and self.remaining():  # a handler may have seen the loss, so it is final
                self._deadline = max(self._deadline, call.sent + length - self._margin)
                self._schedule(1 / 3)


@dataclass(frozen=True)
class Grant:
    """A handler's permission to process its event. An unprotected grant has no lease and no fencing token."""

    event: Event
    attempt_id: str
    fence: int = 0  # increases with every grant; pass it to your resources, so that they refuse an older attempt
    attempt: int = 0  # the attempt's number, from 1
    _lease: Lease | None = field(default=None, repr=False)

    @property
    def unprotected(self) -> bool:
        return self._lease is None

    @property
    def remaining(self) -> float:
        """The seconds until the lease is lost, unless a renewal succeeds first."""
        return self._lease.remaining() if self._lease else math.inf

    @property
    def lost(self) -> bool:
        """Whether another attempt may have taken the event over. The handler must then stop making changes."""
        return not self.remaining

    def check(self) -> None:
        """Raises LEASE_LOST if the lease is lost. Call it before each effect of a long handler."""
        if self.lost:
            raise WarifuError("LEASE_LOST", "the lease has expired, or another attempt has the event")

    def _lose(self) -> None:
        if self._lease:
            self._lease.lose()


running: ContextVar[Grant] = ContextVar("warifu_grant")


def current_grant() -> Grant:
    """Returns the grant of the running handler, decorated function or task. Raises LookupError outside one."""
    return running.get()
