"""Merges concurrent calls into batches, and sends them on background threads."""

import math
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from queue import Empty
from typing import NamedTuple

from warifu import _calls, _threads
from warifu._calls import Call, Transport
from warifu._errors import WarifuError
from warifu._result import log
from warifu._scheduler import Scheduler

# Most urgent first. Few requests at once keep the batches large. Renewals get more, to pass one that hangs.
# A handler saves several times, so small batches cost most there. The second request passes one that hangs.
_REQUESTS_MAX = {"Extend": 8, "Complete": 4, "Save": 2, "Release": 8, "Reconcile": 2, "GetPolicy": 2, "Claim": 4}
_BEFORE_CLAIMS = ("Extend", "Complete", "Save", "Release")
_LOAD_UNIT = 1_000_000  # the load of a lease of one second
_LOAD_MAX = 1000 * _LOAD_UNIT  # about 3,000 renewals a second, which leaves most of a core to the handlers


class _Queued(NamedTuple):
    call: Call
    done: Callable[[], None]
    expires: float


@dataclass
class _Lane:
    """The calls of one method."""

    requests_max: int
    requests: int = 0  # in flight
    queue: deque[_Queued] = field(default_factory=deque)
    gathering: bool = False  # a caller is submitting many calls, so only a full batch is sent

    @property
    def ready(self) -> bool:
        return len(self.queue) >= (_calls.ITEMS_MAX if self.gathering else 1) and self.requests < self.requests_max

    def take_batch(self) -> list[_Queued]:
        batch = [self.queue.popleft()]
        size = len(batch[0].call.text)
        while self.queue and len(batch) < _calls.ITEMS_MAX and not batch[0].call.alone:
            following = self.queue[0].call
            size += len(following.text)
            if following.alone or size > _calls.BYTES_MAX:
                break
            batch.append(self.queue.popleft())
        return batch


class Dispatcher:
    """A call waits only while its lane's requests are in flight. A claim also waits while earlier grants need the capacity."""

    def __init__(self, transport: Transport, scheduler: Scheduler, timeout: float) -> None:
        self._transport, self._scheduler, self._timeout = transport, scheduler, timeout
        self._lock = _threads.new_lock()
        self._doorbell = _threads.new_doorbell()
        self._lanes = {method: _Lane(requests) for method, requests in _REQUESTS_MAX.items()}
        self._load = 0  # of the leases that are being renewed
        self._idle_senders = 0
        self._sender_called = False  # one is on its way, and will call the next if it leaves work behind
        self._expiry_scheduled = False

    def submit(self, call: Call, done: Callable[[], None]) -> None:
        """Calls `done` on a background thread once the call has an end. A call fails after `timeout` in the queue."""
        with self._lock:
            if not self._expiry_scheduled:
                self._schedule_expiry()
            self._lanes[call.method].queue.append(_Queued(call, done, time.monotonic() + self._timeout))
            self._call_sender()

    @contextmanager
    def gathering(self, method: str) -> Iterator[None]:
        """Sends the block's calls of this method in as few requests as possible. The block must not wait for anything."""
        lane = self._lanes[method]
        try:
            lane.gathering = True
            yield
        finally:
            lane.gathering = False  # a concurrent block then only gets smaller batches
            with self._lock:
                self._call_sender()

    def add_lease(self, length: float) -> None:
        with self._lock:
            self._load += _load_of(length)

    def remove_lease(self, length: float) -> None:
        with self._lock:
            self._load -= _load_of(length)
            if self._lanes["Claim"].queue:
                self._call_sender()

    def _next_lane(self) -> _Lane | None:
        for method, lane in self._lanes.items():
            if lane.ready and (method != "Claim" or self._may_claim()):
                return lane
        return None

    def _may_claim(self) -> bool:
        return self._load < _LOAD_MAX and not any(self._lanes[method].queue for method in _BEFORE_CLAIMS)

    def _call_sender(self) -> None:
        if self._sender_called or not self._next_lane():
            return
        if self._idle_senders:
            self._doorbell.put(None)
            self._idle_senders -= 1
            self._sender_called = True
        else:
            with suppress(WarifuError):  # a running sender takes the call, or it expires
                _threads.start(self._run_sender)
                self._sender_called = True

    def _run_sender(self) -> None:
        while True:
            with self._lock:
                self._sender_called = False
            while self._send_batch():
                pass
            if not self._wait_for_work():
                break
        if _threads.socket_owner():
            self._transport.close()

    def _wait_for_work(self) -> bool:
        with suppress(Empty):
            self._doorbell.get(timeout=_threads.IDLE_MAX)
            return True
        with self._lock, suppress(Empty):  # it may have rung since
            self._idle_senders -= 1
            self._doorbell.get_nowait()
            self._idle_senders += 1  # the ringer has already counted this sender
            return True
        return False

    def _send_batch(self) -> bool:
        """Returns False, and counts the sender as idle, if there is nothing to send."""
        with self._lock:
            if not (lane := self._next_lane()):
                self._idle_senders += 1
                return False
            batch = lane.take_batch()
            lane.requests += 1
            self._call_sender()
        try:
            _calls.exchange(self._transport, [queued.call for queued in batch])
        except Exception as cause:  # every caller must still get an end
            log.exception("a request failed unexpectedly")
            for queued in batch:
                queued.call.end = WarifuError("INTERNAL", f"{queued.call.method} failed: {cause!r}")
        for queued in batch:
            if queued.call.end is None:
                self.submit(queued.call, queued.done)
            else:
                queued.done()
        with self._lock:
            lane.requests -= 1
        return True

    def _schedule_expiry(self) -> None:
        self._scheduler.add(self._expire, min(self._timeout / 4, _threads.IDLE_MAX))
        self._expiry_scheduled = True

    def _expire(self) -> None:
        expired, now = [], time.monotonic()
        with self._lock:
            for lane in self._lanes.values():
                while lane.queue and lane.queue[0].expires <= now:
                    expired.append(lane.queue.popleft())
            self._expiry_scheduled = False
            if any(lane.queue or lane.requests for lane in self._lanes.values()):
                self._schedule_expiry()
            self._call_sender()
            overloaded = self._load >= _LOAD_MAX
        for call, done, _ in expired:
            if overloaded and call.method == "Claim":
                call.end = WarifuError("OVERLOADED", "this client holds as many leases as it can renew; deliver the event later")
            else:
                call.end = WarifuError(
                    "UNAVAILABLE", f"{call.method} was not sent: earlier requests are unanswered; check the server"
                )
            call.end.not_applied = not call.sent
            done()


def _load_of(lease_length: float) -> int:
    return math.ceil(_LOAD_UNIT / max(lease_length, 1))
