"""Which grants may use a result that no record has."""

import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

import warifu
from warifu import _step_unsaved
from warifu._step_report import StepReport

EVENT = warifu.Event("orders", "1")
STEP = StepReport("a", "FINISHED", result=b"1")


def grant(fence, attempt, event=EVENT):
    return warifu.Grant(event, "attempt", fence, attempt, object() if fence else None)


def found(memory, grant):
    memory.begin(grant)
    return memory.find(grant, STEP.name)


@pytest.fixture
def memory():
    memory = _step_unsaved.UnsavedSteps()
    memory.put(grant(20, 2), STEP)
    return memory


@pytest.mark.parametrize(("fence", "attempt"), [(0, 0), (10, 1), (20, 2), (30, 3)])
def test_result_serves_every_grant_of_its_record(memory, fence, attempt):
    memory.put(grant(10, 1), replace(STEP, name="late"))
    assert found(memory, grant(fence, attempt)) == STEP


@pytest.mark.parametrize("other", [grant(30, 1), grant(30, 2), grant(30, 3, replace(EVENT, digests=[warifu.digest.raw(b"x")]))])
def test_new_record_or_other_content_drops_the_result(memory, other):
    memory.put(grant(10, 1), replace(STEP, name="late"))
    assert found(memory, other) is None
    assert found(memory, grant(40, 4)) is None


def test_result_is_dropped_after_an_hour(memory, monkeypatch):
    monkeypatch.setattr(_step_unsaved, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + 3601))
    assert found(memory, grant(30, 3)) is None
