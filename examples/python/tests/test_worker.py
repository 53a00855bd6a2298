"""Runs worker processes against `warifu dev` and a mock payment provider.

`deliver` returns the worker's action for a message, and `settle` redelivers until that is not NACK. The
consumer has the HOLD policy: after a lease expires, a worker asks the provider before it charges again.
`provider.fences` has the fencing token of each charge request.
"""

import signal
import unittest
from datetime import UTC, datetime
from typing import Any, Literal

from demo.processes import TIMEOUT, Worker, warifu_dev
from demo.provider import Provider

NEVER = 600  # seconds that no test waits for


class WorkerTest(unittest.TestCase):
    def start(self, lease: int, *flags: str) -> Worker:
        self.server = self.enterContext(warifu_dev(f"{lease}s"))
        self.provider = self.enterContext(Provider())
        return self.worker(*flags)

    def worker(self, *flags: str) -> Worker:
        flags = (f"--handler-timeout={NEVER}", *flags)
        return self.enterContext(Worker(self.server.url, self.server.worker_key, self.provider.url, *flags))

    def stall(self, worker: Worker, when: Literal["before", "after"] = "after") -> None:
        """Sends an order, and returns once the provider hangs before or after charging it."""
        self.provider.stall = when
        worker.send("order")
        self.provider.wait_for_stall()
        self.provider.stall = None

    def record(self) -> Any:
        return self.server.cli("claims", "get", "payments", "order")

    def assert_charged_once(self, attempt: int) -> None:
        record = self.record()
        self.assertEqual(self.provider.charges, {"order": 1})
        self.assertEqual((record["state"], record["attempt"]), ("STATE_COMPLETED", attempt))

    def test_successor_finds_the_charge_of_a_killed_worker(self) -> None:
        victim = self.start(lease=2)
        self.stall(victim, "after")
        victim.child.send_signal(signal.SIGKILL)
        self.assertEqual(self.worker().settle("order"), "ACK")
        self.assert_charged_once(attempt=2)

    def test_successor_makes_the_charge_that_a_killed_worker_did_not(self) -> None:
        victim = self.start(lease=2)
        self.stall(victim, "before")
        victim.child.send_signal(signal.SIGKILL)
        self.assertEqual(self.worker().settle("order"), "ACK")
        self.assert_charged_once(attempt=2)
        first, second = self.provider.fences
        self.assertLess(first, second)
        self.assertEqual(second, int(self.record()["fence"]))

    def test_recovery_waits_for_its_delay_and_parks_if_the_lookup_fails(self) -> None:
        worker = self.start(lease=2)
        # The charge and the later lookup both fail, so the message is parked: set aside for a later retry.
        self.provider.status = 500
        self.assertEqual(worker.settle("order"), "PARK")
        self.provider.status = 200
        self.assertEqual(self.worker(f"--recovery-delay={NEVER}").deliver("order"), "NACK")
        self.assertEqual(len(self.provider.fences), 1)

    def test_handler_timeout_keeps_the_claim(self) -> None:
        worker = self.start(NEVER, "--handler-timeout=0.5")
        self.provider.stall = "after"
        self.assertEqual(worker.deliver("order"), "NACK")
        worker.child.terminate()
        worker.child.wait(TIMEOUT)
        self.assertEqual(self.record()["state"], "STATE_IN_PROGRESS")

    def test_rate_limited_charge_is_released_and_declined_one_is_stored(self) -> None:
        worker = self.start(NEVER)
        self.provider.status = 429
        self.assertEqual(worker.deliver("order"), "NACK")
        self.provider.status = 402
        self.assertEqual(worker.deliver("order"), "ACK")
        self.assertEqual(self.record()["result"]["outcome"], "OUTCOME_REJECTED")

    def test_only_valid_new_events_are_charged(self) -> None:
        worker = self.start(NEVER)
        self.assertEqual(worker.deliver("order"), "ACK")
        # Only the amount and currency identify the content. This is a duplicate, and the next is a mismatch.
        self.assertEqual(worker.deliver("order", '{"currency": "EUR", "amount": 1990.0, "try": 2}'), "ACK")
        self.assertEqual(worker.deliver("order", '{"amount": 1, "currency": "EUR"}'), "DEAD_LETTER")
        self.assertEqual(worker.deliver("no-amount", "{}"), "DEAD_LETTER")
        # These have an ID that is too long, and a time that is too old to deduplicate.
        self.assertEqual(worker.deliver("x" * 513), "DEAD_LETTER")
        self.assertEqual(worker.deliver("old", created=datetime(2020, 1, 1, tzinfo=UTC)), "DEAD_LETTER")
        self.assert_charged_once(attempt=1)

    def test_consumer_without_hold_is_refused(self) -> None:
        worker = self.start(NEVER)
        self.server.cli("consumers", "put", "payments", "--on-lease-loss=REGRANT", "--reason=test", "--yes")
        self.assertEqual(worker.deliver("order"), "NACK")
        self.assertEqual(self.provider.fences, [])

    def test_sigterm_lets_the_handler_finish(self) -> None:
        worker = self.start(NEVER)
        self.stall(worker)
        worker.child.terminate()
        self.assertEqual(worker.health(), 200)
        self.provider.resume.set()
        self.assertEqual(worker.reply("order"), "ACK")
        self.assertEqual(worker.child.wait(TIMEOUT), 0)
        self.assert_charged_once(attempt=1)
