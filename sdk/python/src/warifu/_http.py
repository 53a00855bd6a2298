"""Sends Connect's JSON requests with urllib3."""

import os
import re
import ssl
import time
from pathlib import Path

import urllib3
from urllib3.exceptions import ConnectTimeoutError, HTTPError, ReadTimeoutError

from warifu import _threads
from warifu._errors import ErrorKind, WarifuError
from warifu._flow import deadline
from warifu._wire import Message, server_error

_IDLE_CONNECTIONS_MAX = 32
_URL = re.compile(r"https?://(\[[0-9a-fA-F:]+\]|[\w.-]+)(:(?P<port>\d{1,5}))?(?P<path>(/[^?#\s]*)?)")
_KEY = re.compile(r"[!-~]{1,4096}")
# For a response without a Connect error, which comes from a proxy.
_KIND_BY_STATUS: dict[int, ErrorKind] = {
    400: "INTERNAL", 401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED", 413: "INVALID",
    **dict.fromkeys((429, 502, 503, 504), "UNAVAILABLE"),
}  # fmt: skip


class HttpTransport:
    def __init__(self, url: str | None, key: str | Path | None, timeout: float, ssl_context: ssl.SSLContext | None) -> None:
        url = (url or os.environ.get("WARIFU_URL", "")).strip()
        if not (parts := _URL.fullmatch(url)) or int(parts["port"] or 0) > 65535:
            raise WarifuError("REPLY", "pass a URL such as http://127.0.0.1:8080, or set WARIFU_URL")
        if key is None:
            file = os.environ.get("WARIFU_API_KEY_FILE")
            key = os.environ.get("WARIFU_API_KEY") or (Path(file) if file else "")
        self._key_file = key.absolute() if isinstance(key, Path) and key.is_file() else None  # a pipe is read once
        self._key = _read_key(key) if isinstance(key, Path) else key.strip()
        if not _KEY.fullmatch(self._key):
            where = "WARIFU_API_KEY or WARIFU_API_KEY_FILE"
            if isinstance(key, Path):
                where = f"{key}; save it as UTF-8, or as UTF-16 with a byte order mark"
            raise WarifuError("UNAUTHENTICATED", f"found no API key in {where}")
        if ssl_context is None and url.startswith("https"):
            ssl_context = ssl.create_default_context()  # or each connection would load the certificates
        self._url, self._timeout, self._path = url, timeout, f"{parts['path'].rstrip('/')}/warifu.v1.ClaimService/"
        self._headers = {"Content-Type": "application/json", "Connect-Timeout-Ms": str(round(timeout * 1000))}
        self._ssl_context = ssl_context
        self._pools: dict[int | None, urllib3.HTTPConnectionPool] = {}  # by the owner of their sockets

    def call(self, method: str, body: str) -> Message:
        """If the server refuses the key, this tries the one that its file now holds."""
        key = self._key
        try:
            return self._post(method, body, key)
        except WarifuError as error:
            rotated = _read_key(self._key_file) if error.kind == "UNAUTHENTICATED" and self._key_file else key
            if rotated == key or not _KEY.fullmatch(rotated):
                raise
        self._key = rotated
        return self._post(method, body, rotated)

    def close(self) -> None:
        """Closes the idle connections. Requests in flight and later ones still work."""
        owner = _threads.socket_owner()
        # urllib3 closes a shared pool once no request uses it. An owned one must be closed before its thread ends.
        if (pool := self._pools.pop(owner, None)) and owner:
            pool.close()

    def _pool(self) -> urllib3.HTTPConnectionPool:
        owner = _threads.socket_owner()
        if not (pool := self._pools.get(owner)):
            pools = urllib3.PoolManager(maxsize=_IDLE_CONNECTIONS_MAX, retries=False, ssl_context=self._ssl_context)
            pool = self._pools[owner] = pools.connection_from_url(self._url)
        return pool

    def _post(self, method: str, body: str, key: str) -> Message:
        if (timeout := min(self._timeout, deadline.get() - time.monotonic())) <= 0:
            raise WarifuError("UNAVAILABLE", f"no time is left for {method}")
        headers, data = self._headers | {"Authorization": f"Bearer {key}"}, body.encode()
        try:
            response = self._pool().urlopen("POST", self._path + method, data, headers, redirect=False, timeout=timeout)
        except HTTPError as cause:
            if isinstance(cause, ReadTimeoutError):
                self.close()  # the idle connections may lead to the same frozen server
            error = WarifuError("UNAVAILABLE", f"{method} got no response: {cause}")
            error.not_applied = isinstance(cause, ConnectTimeoutError)  # which includes a refused connection
            raise error from cause
        try:
            reply = Message(response.json())
        except ValueError, WarifuError:
            reply = Message({})
        if response.status == 200:
            return reply
        if "warifu.v1.ErrorInfo" in str(reply.fields.get("details")):
            raise server_error(reply)
        raise WarifuError(_KIND_BY_STATUS.get(response.status, "REPLY"), f"{method} got HTTP {response.status}")


def _read_key(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(16 << 10)
    except OSError as error:
        raise WarifuError("UNAUTHENTICATED", f"cannot read the API key file: {error}") from error
    return data.decode("utf-16" if data[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8-sig", "replace").strip()
