"""The consumer of a task that names none. A change to this rule would run completed events again."""

import hashlib
import re

from warifu.celery._core import NAME


def default_consumer(task_name: str) -> str:
    """Returns the name if it is a valid consumer. Otherwise a hash tells apart names with the same readable part."""
    if NAME.fullmatch(task_name):
        return task_name
    readable = "-".join(re.findall(r"[A-Za-z0-9_][A-Za-z0-9_.]*", task_name))[:95] or "task"
    return f"{readable}-{hashlib.sha256(task_name.encode(errors='surrogatepass')).hexdigest()[:32]}"
