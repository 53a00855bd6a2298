"""Real servers for the tests, and proxies that inject faults in front of them."""

import io
import json
import os
import re
import signal
import socket
import socketserver
import subprocess
import tarfile
import threading
import time
import uuid
from collections import defaultdict
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import warifu

ROOT = Path(__file__).parents[3]
SOURCE = "sdk/python/src"
TIMEOUT = 90
ALL = 10**9  # as a number of requests or responses to lose
ENV = {name: value for name, value in os.environ.items() if not name.startswith("WARIFU_")}


def setting(name):
    if not os.environ.get(name):
        pytest.fail(f"{name} is not set; run these tests with 'make python-test'")
    return os.environ[name]


def lines_of(path):
    return [line.strip() for line in (ROOT / path).read_text().splitlines() if line.strip() and not line.startswith("#")]


def extract_release(folder):
    """Puts the released package into the folder, and returns the folder."""
    (commit,) = lines_of("deploy/release/released")
    archive = subprocess.check_output(["git", "-c", "safe.directory=*", "archive", f"{commit}:{SOURCE}"], cwd=ROOT)
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        tar.extractall(folder)
    return folder


def until(condition):
    """Polls until the condition returns a true value, and returns that value."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition did not come true in time"
        time.sleep(0.02)
    return result


@contextmanager
def fails_with(kind):
    with pytest.raises(warifu.WarifuError) as caught:
        yield caught
    assert caught.value.kind == kind, caught.value


def batch(text, prefix, consumer="orders"):
    """Returns events whose IDs start with the prefix. In "a b/k b/k=x", two events have the order key k, and one has content."""
    parts = [re.fullmatch(r"(\w+)(?:/(\w+))?(?:=(\w+))?", word).groups("") for word in text.split()]
    return [
        warifu.Event(consumer, f"{prefix}:{name}", [warifu.digest.raw(content.encode())], order_key=key or None)
        for name, key, content in parts
    ]


def name_of(item):
    return item.event.id.partition(":")[2]


def summary(entries):
    """Returns a word for each entry of a batch."""

    def word(entry):
        if isinstance(entry, warifu.Result):
            return "REJECTED" if entry.stored.outcome == "REJECTED" else "replayed" if entry.replayed else "ran"
        return entry.kind if isinstance(entry, warifu.WarifuError) else type(entry).__name__

    return " ".join(map(word, entries))


class Script:
    """A batch handler that completes each item with its name, apart from those that a keyword names.

    An exception fails that item, and None leaves it without a report. `raises` maps a name to the error of each run that has it.
    """

    def __init__(self, raises=None, **reports):
        self._raises, self._reports, self.runs = raises or {}, reports, []

    def __call__(self, items):
        self.runs.append("".join(map(name_of, items)))
        for name in self._raises.keys() & map(name_of, items):
            raise self._raises[name]
        for item in items:
            if name_of(item) not in self._reports:
                item.complete(name_of(item))
            elif error := self._reports[name_of(item)]:
                item.fail(error)


def never(*_):
    """A handler that must not run."""
    pytest.fail("the handler ran, but must not")


def when_free(deliver):
    """Redelivers while another attempt has the lease."""

    def attempt():
        try:
            return deliver()
        except warifu.WarifuError as error:
            if error.kind != "IN_PROGRESS":
                raise

    return until(attempt)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


class Process:
    """A child with its own process group, so that a kill also reaches its children."""

    def __init__(self, command, log, **options):
        self.log = log
        with log.open("w") as output:
            self.child = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True, **options)

    def expect(self, pattern):
        """Waits until the output matches the pattern, and returns the match."""

        def search():
            exited = self.child.poll() is not None
            found = re.search(pattern, self.log.read_text())
            assert found or not exited, self.log.read_text()
            return found

        return until(search)

    def kill(self):
        if self.child.returncode is None:
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        print(self.log.read_text()[-8000:])  # pytest shows it after a failure


class Server(Process):
    """A `warifu dev` process, with an API key for workers."""

    def __init__(self, directory, *flags, port=0):
        command = [setting("WARIFU_BINARY"), "dev", "--listen", f"127.0.0.1:{port}", *flags]
        super().__init__(command, directory / "server.log", cwd=directory, env=ENV)
        self.url = self.expect(r"listens on (http://127\.0\.0\.1:\d+)\D")[1]
        self._admin_key = directory / "warifu-data/dev.key"
        self.key = self.new_key()["secret"]

    def cli(self, *args):
        flags = ["--url", self.url, "--api-key-file", self._admin_key, "--timeout", "60s", "-o", "json"]
        return json.loads(subprocess.check_output([setting("WARIFU_BINARY"), *args, *flags], env=ENV, timeout=TIMEOUT))

    def admin_key(self):
        return self._admin_key.read_text().strip()

    def new_key(self):
        return self.cli("keys", "create", "--scope", "claim", "--reason", "a worker", "--yes")

    def consumer(self, *policy):
        name = f"consumer-{uuid.uuid4()}"
        self.cli("consumers", "put", name, *policy, "--reason", "a test", "--yes")
        return name

    def record(self, event):
        body = json.dumps({"consumer": event.consumer, "eventId": event.id})
        _, answer = post(self.url, "Lookup", body, f"Bearer {self.admin_key()}")
        return json.loads(answer).get("record", {})

    def steps(self, event):
        return {step["name"]: step["status"].removeprefix("STEP_STATUS_") for step in self.record(event).get("steps", [])}

    def state(self, event):
        return self.record(event).get("state", "").removeprefix("STATE_")


def post(url, method, body, authorization):
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT)) as connection:
        headers = {"Authorization": authorization, "Content-Type": "application/json"}
        connection.request("POST", f"/warifu.v1.ClaimService/{method}", body, headers)
        response = connection.getresponse()
        return response.status, response.read()


class _Background:
    daemon_threads = True
    request_queue_size = 256

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class FaultProxy(_Background, ThreadingHTTPServer):
    """Injects faults between a client and Warifu. The dictionaries are keyed by method, such as "Claim"."""

    def __init__(self, upstream):
        super().__init__(("127.0.0.1", 0), _FaultyRequest)
        self.upstream, self.url = upstream, f"http://127.0.0.1:{self.server_port}"
        self.cut = False  # drops every request
        self.requests = defaultdict(list)
        self.lose_requests = defaultdict(int)  # how many of the next ones to drop
        self.lose_responses = defaultdict(int)
        self.rewrite = {}  # a function of the request body and `forward`, which returns a status and a body


class _FaultyRequest(BaseHTTPRequestHandler):
    def do_POST(self):
        proxy, method = self.server, self.path.rpartition("/")[2]
        body = self.rfile.read(int(self.headers["Content-Length"]))
        proxy.requests[method].append(json.loads(body))
        if proxy.cut or _take(proxy.lose_requests, method):
            return

        def forward():
            return post(proxy.upstream, method, body, self.headers["Authorization"])

        with suppress(ConnectionError):  # the client has given up
            status, answer = proxy.rewrite.get(method, lambda _, forward: forward())(body, forward)
            if not _take(proxy.lose_responses, method):
                self.send_response_only(status)
                self.send_header("Content-Length", str(len(answer)))
                self.end_headers()
                self.wfile.write(answer)


def _take(counts, method):
    counts[method] -= 1
    return counts[method] >= 0


class TCPProxy(_Background, socketserver.ThreadingTCPServer):
    """Forwards TCP connections, until it is cut."""

    def __init__(self, host, port):
        super().__init__(("127.0.0.1", 0), None)
        self.port, self._target = self.server_address[1], (host, port)
        self.open, self._cut = set(), False

    def finish_request(self, near, _):
        self.open.add(near)
        with suppress(OSError):  # the target is down
            if not self._cut:
                with socket.create_connection(self._target) as far:
                    threading.Thread(target=_copy, args=[far, near], daemon=True).start()
                    _copy(near, far)
        self.open.discard(near)

    @contextmanager
    def cut(self):
        self._cut = True
        for connection in list(self.open):
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        try:
            yield
        finally:
            self._cut = False


def _copy(source, target):
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
