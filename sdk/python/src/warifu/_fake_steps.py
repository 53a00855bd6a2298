"""The test double's rules for an unfinished record's steps."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Literal

from warifu._step_report import STEPS_MAX, StepReport, Steps, is_name

type Source = Literal["WORKER", "LOOKUP", "OPERATOR"]


def apply(steps: Steps, reports: Sequence[StepReport], source: Source, bytes_max: int) -> Steps | Literal["STALE", "TOO_MANY"]:
    """Returns the steps after all reports, or why none applies."""
    after = dict(steps)
    for report in reports:
        old = after.get(report.name, StepReport(report.name, "NO_EFFECT"))
        if _applies(report, old, source):
            room = bytes_max - sum(len(step.result) for step in after.values() if step.name != report.name)
            after[report.name] = replace(report.within(room), number=max(old.number, report.number))
        elif report.status == "STARTED" and (old.status, old.number) != ("STARTED", report.number):
            return "STALE"
    return after if len(after) <= STEPS_MAX else "TOO_MANY"


def _applies(report: StepReport, old: StepReport, source: Source) -> bool:
    if source == "OPERATOR" and report.status == "FINISHED":  # this also corrects a result
        return True
    if source != "WORKER":
        return old.status == "STARTED"
    if old.status == "FINISHED":
        return False
    if report.status == "FINISHED":
        return True
    if old.status == "STARTED":
        return report.status == "NO_EFFECT" and report.number == old.number
    return report.number > old.number  # a report of no effect is stored even without its start, which may be in flight


def invalid_step(reports: Sequence[StepReport]) -> str | None:
    """Returns the field for which the server refuses a worker's reports."""
    for index, report in enumerate(reports):
        if not is_name(report.name) or any(other.name == report.name for other in reports[:index]):
            return f"steps[{index}].name"
        if report.status != "FINISHED" and not report.number:
            return f"steps[{index}].number"
        if report.result and (report.omitted or report.status != "FINISHED"):
            return f"steps[{index}].result"
    return None
