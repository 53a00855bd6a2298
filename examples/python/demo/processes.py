"""Starts `warifu dev` and workers, and plays the workers' broker."""

import json
import os
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Self

TIMEOUT = 120.0
CREATED = datetime.now(UTC)
BODY = '{"amount": 1990, "currency": "EUR"}'

# Settings for your own Warifu installation must not apply here.
ENV = {k: v for k, v in os.environ.items() if not k.startswith("WARIFU_")} | {"no_proxy": "127.0.0.1"}


def until[T](what: str, poll: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT
    while not (result := poll()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.05)
    return result


class Process:
    """A child process whose output goes to files."""

    def __init__(self, command: list[str], env: dict[str, str]) -> None:
        self._directory = TemporaryDirectory()
        self.output, self.log = Path(self._directory.name, "output"), Path(self._directory.name, "log")
        with self.output.open("w") as output, self.log.open("w") as log:
            self.child = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=output, stderr=log)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        with self.child, self._directory:
            self.child.kill()
            if failure:
                sys.stderr.write(self.log.read_text())

    def expect(self, pattern: str, occurrence: int = 0) -> str:
        """Waits until the process prints the pattern, and returns the pattern's group."""

        def search() -> list[str]:
            exited = self.child.poll() is not None
            found = re.findall(pattern, self.output.read_text() + self.log.read_text(), re.MULTILINE)
            if exited and not found[occurrence:]:
                raise RuntimeError(f"the process exited:\n{self.log.read_text()}")
            return found[occurrence:]

        return until(pattern, search)[0]


@dataclass
class Server:
    url: str
    data: Path

    def cli(self, *args: str) -> Any:
        flags = ["--url", self.url, "--api-key-file", str(self.data / "dev.key"), "--timeout", "30s"]
        command = [os.environ["WARIFU_BINARY"], *args, *flags, "-o", "json"]
        return json.loads(subprocess.check_output(command, env=ENV, timeout=TIMEOUT))

    @cached_property
    def worker_key(self) -> str:
        return str(self.cli("keys", "create", "--scope", "claim", "--reason", "workers", "--yes")["secret"])


@contextmanager
def warifu_dev(lease: str) -> Iterator[Server]:
    with TemporaryDirectory() as directory:
        data = Path(directory, "data")
        command = [os.environ["WARIFU_BINARY"], "dev", "--listen", "127.0.0.1:0", "--data", str(data)]
        with Process(command, ENV) as process:
            server = Server(process.expect(r"(http://127\.0\.0\.1:\d+)\D"), data)
            policy = ["--on-lease-loss", "HOLD", "--lease-default", lease]
            server.cli("consumers", "put", "payments", *policy, "--reason", "never charge twice", "--yes")
            yield server


class Worker(Process):
    def __init__(self, url: str, key: str, provider: str, *flags: str) -> None:
        command = [sys.executable, "-m", "worker", provider, "--health-port=0", "--recovery-delay=1", *flags]
        super().__init__(command, ENV | {"WARIFU_URL": url, "WARIFU_API_KEY": key})
        self.deliveries: Counter[str] = Counter()

    def send(self, order: str, body: str = BODY, created: datetime = CREATED) -> None:
        assert self.child.stdin is not None
        self.child.stdin.write(f"{order} {created.isoformat()} {body}\n".encode())
        self.child.stdin.flush()
        self.deliveries[order] += 1

    def reply(self, order: str) -> str:
        """Waits for the action for the order's latest delivery."""
        return self.expect(rf"^{re.escape(order)} (\w+) ", self.deliveries[order] - 1)

    def deliver(self, order: str, body: str = BODY, created: datetime = CREATED) -> str:
        self.send(order, body, created)
        return self.reply(order)

    def settle(self, order: str) -> str:
        """Redelivers the order after each NACK."""
        return until(order, lambda: None if (action := self.deliver(order)) == "NACK" else action)

    def health(self) -> int:
        port = int(self.expect(r"^health check on port (\d+)\n"))
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
            connection.request("GET", "/healthz")
            return connection.getresponse().status
