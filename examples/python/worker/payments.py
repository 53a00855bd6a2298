"""The application: charges orders at a provider that takes no idempotency key."""

import asyncio
from http import HTTPStatus
from urllib.parse import urlencode

import urllib3
import warifu
from warifu.digest import Scheme

# A producer that reuses an ID with another amount or currency gets MISMATCH.
ORDER = Scheme("order", 1, include=["/amount", "/currency"])


class Payments:
    def __init__(self, url: str, timeout: float, connections: int) -> None:
        self._url = url
        # Without retries, urllib3 neither repeats a charge nor follows a redirect.
        self._http = urllib3.PoolManager(retries=False, timeout=timeout, maxsize=connections)

    async def charge(self, order: bytes, grant: warifu.Grant) -> bytes:
        # With the fencing token, a resource can reject a late request from an older attempt.
        headers = {"Fence": str(grant.fence)}
        url = self._charges(grant.event)
        response = await asyncio.to_thread(self._http.request, "POST", url, body=order, headers=headers)
        match response.status:
            case HTTPStatus.OK:
                return response.data
            case HTTPStatus.PAYMENT_REQUIRED:
                raise warifu.Reject(response.data)
            case HTTPStatus.TOO_MANY_REQUESTS:
                raise warifu.Retryable
            case status:
                raise RuntimeError(f"the provider answered {status}, and may have charged")

    async def find(self, event: warifu.Event) -> warifu.Found | None:
        """Only a successful, empty search means "not found". A 404 could come from a proxy."""
        response = await asyncio.to_thread(self._http.request, "GET", self._charges(event))
        if response.status != HTTPStatus.OK:
            raise RuntimeError(f"the provider answered {response.status}")
        return warifu.Found(response.data) if response.data else None

    def _charges(self, event: warifu.Event) -> str:
        return f"{self._url}/charges?{urlencode({'order': event.id})}"
