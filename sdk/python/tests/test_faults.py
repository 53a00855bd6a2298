"""Lost requests, lost responses and lost leases, against a real server.

`client` goes through the fault proxy, and `other` is a second worker that bypasses it. `never` is a handler that fails
the test if it runs. A `proxy.rewrite` function replaces a call, and `forward()` returns the real status and body.
An expired lease of a `held_event` would put it in doubt, so that no other attempt could take it over.
"""

import asyncio
import base64
import json
import multiprocessing
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

import pytest
from harness import ALL, ENV, TIMEOUT, Server, TCPProxy, fails_with, free_port, never, post, setting, until, when_free

import warifu
from warifu import _backlog, digest
from warifu._delivery import Delivery


@pytest.fixture
def short_timeout_client(server, proxy):
    """A client that stops waiting for a completion as soon as the lease expires."""
    with warifu.Client(proxy.url, api_key=server.key, timeout=2) as client:
        yield client


def test_concurrent_deliveries_run_once(other, event):
    runs = []
    with ThreadPoolExecutor(16) as pool:
        results = list(pool.map(lambda _: when_free(lambda: other.do(event, runs.append)), range(16)))
    assert len(runs) == [result.replayed for result in results].count(False) == 1


@pytest.mark.parametrize("method", ["Claim", "Complete"])
@pytest.mark.parametrize("fault", ["lose_requests", "lose_responses"])
def test_lost_call_is_resent_with_the_same_attempt(client, other, proxy, event, method, fault):
    getattr(proxy, fault)[method] = 2
    assert client.do(event, lambda grant: grant.attempt).value == 1
    assert len(proxy.requests[method]) >= 3
    assert len({request["attemptId"] for request in proxy.requests[method]}) == 1
    assert other.do(event, never).value == 1


def test_grant_whose_response_never_arrives_is_abandoned(client, other, proxy, server, held_event):
    """The client abandons an attempt with a Reconcile call, which reports that it never started and so releases it."""
    proxy.lose_responses["Claim"] = ALL
    with fails_with("UNAVAILABLE"):
        client.do(held_event, never, lease=300)
    until(lambda: server.state(held_event) == "RELEASED")
    assert not other.do(held_event, lambda _: 1).replayed


def test_claim_that_arrives_after_its_abandonment_is_released_too(client, proxy, server, event):
    answered = threading.Event()
    proxy.rewrite["Reconcile"] = lambda _, forward: (forward(), answered.set())[0]
    proxy.lose_requests["Claim"] = ALL
    with fails_with("UNAVAILABLE"):
        client.do(event, never, lease=300)
    assert answered.wait(TIMEOUT)
    post(server.url, "Claim", json.dumps(proxy.requests["Claim"][0]), f"Bearer {server.key}")
    until(lambda: server.state(event) == "RELEASED")


def test_lost_claim_is_abandoned_even_if_its_resend_finds_another_holder(client, other, proxy, event):
    # The other worker keeps its lease. The lost claim could still arrive after that lease has ended.
    with pytest.raises(ZeroDivisionError):
        other.do(event, lambda _: 1 / 0, lease=300)
    proxy.lose_requests["Claim"] = 1
    with fails_with("IN_PROGRESS"):
        client.do(event, never)
    (item,) = until(lambda: proxy.requests["Reconcile"])[0]["items"]
    assert (item["attemptId"], item["evidence"]) == (proxy.requests["Claim"][0]["attemptId"], "EVIDENCE_NOT_STARTED")


def test_grant_that_arrives_after_its_lease_runs_nothing_and_is_released(client, proxy, server, held_event):
    proxy.rewrite["Claim"] = lambda _, forward: (forward(), time.sleep(1))[0]
    with fails_with("LEASE_LOST"):
        client.do(held_event, never, lease=1)
    until(lambda: server.state(held_event) == "RELEASED")


def test_lost_release_is_resent(client, proxy, server, event):
    def refuse(_):
        raise warifu.Retryable

    proxy.lose_requests["Release"] = 2
    with fails_with("RELEASED"):
        client.do(event, refuse, lease=300)
    until(lambda: server.state(event) == "RELEASED")


def test_completion_is_resent_after_its_lease_and_blocks_a_rerun(short_timeout_client, other, proxy, server, event):
    def handler(_):
        proxy.lose_requests.update(Complete=ALL, Extend=ALL)
        return "paid"

    with fails_with("UNAVAILABLE") as caught:
        short_timeout_client.do(event, handler, lease=2)
    assert caught.value.applied  # the handler has run
    with fails_with("UNAVAILABLE"):
        short_timeout_client.do(event, never)
    proxy.lose_requests.clear()
    until(lambda: server.state(event) == "COMPLETED")
    assert other.do(event, never).value == "paid"


def test_full_backlog_refuses_new_events(short_timeout_client, proxy, server, event, monkeypatch):
    # The backlog holds the completions that await a resend. One result of 100 bytes now fills it.
    monkeypatch.setattr(_backlog, "_BODY_BYTES_MAX", 100)
    proxy.lose_requests["Complete"] = ALL
    with fails_with("UNAVAILABLE"):
        short_timeout_client.do(event, lambda _: "x" * 100, lease=2)
    later = replace(event, id=f"{event.id}-later")
    with fails_with("OVERLOADED"):
        short_timeout_client.do(later, never)
    proxy.lose_requests.clear()
    until(lambda: not short_timeout_client._engine().backlog.full)
    assert (server.state(event), short_timeout_client.do(later, lambda _: 1).value) == ("COMPLETED", 1)


def test_completion_after_a_takeover_is_stale(client, other, proxy, event):
    def handler(_):
        proxy.lose_requests["Extend"] = ALL
        when_free(lambda: other.do(event, lambda _: "second"))
        return "first"

    with fails_with("STALE") as caught:
        client.do(event, handler, lease=2)
    assert caught.value.applied
    assert other.do(event, never).value == "second"


@pytest.mark.parametrize("size", [300 << 10, 600 << 10, 2 << 20])
def test_oversized_result_completes_without_its_body(client, other, proxy, event, size):
    proxy.lose_responses["Complete"] = 2  # the server must also recognize the resends
    assert len(client.do(event, lambda _: "x" * size).value) == size
    assert other.do(event, never).stored.omitted == "TOO_LARGE"


def test_result_that_a_proxy_refuses_completes_without_its_body(client, other, proxy, event):
    proxy.rewrite["Complete"] = lambda body, forward: (413, b"<html>") if len(body) > 1000 else forward()
    client.do(event, lambda _: "x" * 1000)
    assert other.do(event, never).stored.omitted == "TOO_LARGE"


@pytest.mark.parametrize("first_renewal", ["answered", "lost", "hangs"])
def test_lease_is_renewed_while_the_handler_runs(client, other, proxy, event, first_renewal):
    done = threading.Event()
    if first_renewal == "lost":
        proxy.lose_requests["Extend"] = 1
    if first_renewal == "hangs":
        proxy.rewrite["Extend"] = lambda _, forward: (proxy.rewrite.clear(), done.wait(TIMEOUT), forward())[2]

    def handler(grant):
        time.sleep(4.2)  # longer than the lease
        with fails_with("IN_PROGRESS"):
            other.do(event, never)
        return grant.lost

    assert client.do(event, handler, lease=4).value is False
    done.set()


def test_handler_learns_of_a_lost_lease_before_another_attempt_can_start(client, proxy, server, event):
    def handler(grant):
        lease_until = datetime.fromisoformat(server.record(event)["leaseUntil"])
        assert time.time() + grant.remaining < lease_until.timestamp()
        until(lambda: grant.lost)
        grant.check()

    proxy.lose_requests["Extend"] = ALL
    with fails_with("LEASE_LOST"):
        client.do(event, handler, lease=2)


def test_refused_renewal_ends_the_lease_at_once(client, proxy, event):
    def handler(grant):
        until(lambda: grant.lost)
        return len(proxy.requests["Extend"])

    proxy.rewrite["Extend"] = lambda _, forward: (200, forward()[1].replace(b"STATUS_OK", b"STATUS_STALE"))
    assert client.do(event, handler, lease=6).value < 4  # it would try about 15 times before the lease's end


def test_late_renewal_does_not_restore_a_lost_lease(client, proxy, event):
    seen = threading.Event()

    def handler(grant):
        until(lambda: grant.lost)
        seen.set()
        time.sleep(0.3)  # lets the delayed responses arrive
        return grant.lost

    proxy.rewrite["Extend"] = lambda _, forward: (forward(), seen.wait(TIMEOUT))[0]
    assert client.do(event, handler, lease=2).value


def test_renewals_stop_with_the_handler(client, other, event):
    with pytest.raises(ZeroDivisionError):
        client.do(event, lambda _: 1 / 0, lease=2)
    assert when_free(lambda: other.do(event, lambda grant: grant.attempt)).value == 2


def test_async_handler_is_cancelled_when_its_lease_is_lost(proxy, server, event):
    async def deliver():
        async with warifu.AsyncClient(proxy.url, api_key=server.key) as client:
            await client.do(event, lambda _: asyncio.sleep(TIMEOUT), lease=2)

    proxy.lose_requests["Extend"] = ALL
    with fails_with("LEASE_LOST"):
        asyncio.run(deliver())


@pytest.mark.parametrize(("method", "state"), [("Claim", "RELEASED"), ("Complete", "COMPLETED")])
def test_cancelled_call_leaves_no_lease_behind(proxy, server, event, method, state):
    cancelled = threading.Event()
    proxy.rewrite[method] = lambda _, forward: (cancelled.wait(TIMEOUT), forward())[1]

    async def deliver():
        async with warifu.AsyncClient(proxy.url, api_key=server.key, timeout=30) as client:
            task = asyncio.create_task(client.do(event, lambda _: asyncio.sleep(0), lease=300))
            await asyncio.to_thread(until, lambda: proxy.requests[method])
            task.cancel()
            await asyncio.wait([task])
            cancelled.set()
            assert task.cancelled()

    asyncio.run(deliver())
    assert server.state(event) == state


def test_async_lookup_is_awaited_after_the_delay(other, server, held_event):
    async def lookup(_):
        assert datetime.now(UTC) >= started + timedelta(seconds=3)  # the lease and the delay
        return warifu.Found("x" * (300 << 10))  # more than the consumer stores

    started = datetime.now(UTC)
    with pytest.raises(ZeroDivisionError):
        other.do(held_event, lambda _: 1 / 0, lease=2)
    client = warifu.AsyncClient(server.url, api_key=server.key, timeout=30)
    assert when_free(lambda: asyncio.run(client.do(held_event, never, recovery=warifu.Recovery(1, lookup)))).replayed
    assert other.do(held_event, never).stored.omitted == "TOO_LARGE"
    asyncio.run(client.close())


def test_recovery_under_regrant_is_refused_without_losing_the_message(other, event):
    """A recovery lookup needs the HOLD policy. The default, REGRANT, lets any attempt take over an expired lease."""
    with fails_with("PERMISSION_DENIED") as caught:
        other.do(event, never, recovery=warifu.Recovery(0, never))
    assert warifu.disposition(caught.value).action == "NACK"


def test_old_event_is_too_old(other, event):
    with fails_with("TOO_OLD"):
        other.do(replace(event, time=datetime.now(UTC) - timedelta(days=400)), never)


def test_invalid_lease_does_not_dead_letter_the_message(other, event):
    for lease in 0, 0.5, 10**6, float("nan"):
        pytest.raises(ValueError, other.do, event, never, lease=lease)


# Each row is the status, a function that corrupts the real response, and the error's kind. REPLY is an invalid response.
@pytest.mark.parametrize(
    ("status", "body", "kind"),
    [
        (200, lambda real: real.replace(b'"orders"', b'"other"'), "REPLY"),
        (200, lambda real: real.replace(b'"protocolVersion"', b'"other"'), "REPLY"),
        (200, lambda real: real.replace(b'"fence"', b'"other"'), "REPLY"),
        (200, lambda _: b"<html>", "REPLY"),
        (302, lambda _: b"", "REPLY"),
        (404, lambda _: b"[]", "REPLY"),
        (502, lambda _: b'{"message": "bad gateway", "details": "none"}', "UNAVAILABLE"),
    ],
)
def test_unusable_response_runs_nothing_and_frees_the_event(client, proxy, server, event, status, body, kind):
    proxy.rewrite["Claim"] = lambda _, forward: (status, body(forward()[1]))
    with fails_with(kind):
        client.do(event, never, lease=300)
    until(lambda: server.state(event) == "RELEASED")


def test_client_without_a_server_fails_closed(server, event):
    """This SDK leaves failing open to the server. If it reaches none, it runs nothing, even under FAIL_OPEN."""
    event = replace(event, consumer=server.consumer("--on-unavailable", "FAIL_OPEN"))
    with warifu.Client(f"http://127.0.0.1:{free_port()}", api_key=server.key) as client, fails_with("UNAVAILABLE") as caught:
        client.do(event, never)
    assert caught.value.not_applied


def test_runs_while_the_server_failed_open_are_reconciled(new_database, tmp_path):
    """While its database is down, the server allows unprotected runs. Their outcomes are stored after the outage."""

    def refuse(_):
        raise warifu.Retryable

    with new_database() as url, TCPProxy(urlsplit(url).hostname, urlsplit(url).port) as database_proxy:
        subprocess.run([setting("WARIFU_BINARY"), "migrate", "up", "--store", url], env=ENV, timeout=TIMEOUT, check=True)
        store = url.replace(f":{urlsplit(url).port}/", f":{database_proxy.port}/")
        server = Server(tmp_path, "--store", store, "--journal", tmp_path / "journal")
        with server, warifu.Client(server.url, api_key=server.key, timeout=30) as client:
            consumer = server.consumer("--on-unavailable", "FAIL_OPEN")
            earlier, ran, large, unknown, released = (warifu.Event(consumer, id, [digest.raw(b"")]) for id in "abcde")
            client.do(earlier, lambda _: 1)

            def handler(grant):
                with fails_with("UNAVAILABLE"):  # a duplicate that arrives during the run
                    client.do(ran, never)
                return grant.unprotected

            # During the outage, the client itself deduplicates the events that it has run.
            with database_proxy.cut():
                assert client.do(ran, handler).unprotected
                assert client.do(ran, never).value is True
                with fails_with("UNAVAILABLE"):
                    client.do(replace(ran, digests=[digest.raw(b"other")]), never)
                client.do(large, lambda _: "x" * (300 << 10))
                pytest.raises(ZeroDivisionError, client.do, unknown, lambda _: 1 / 0)
                for _ in range(2):
                    with fails_with("RELEASED"):
                        client.do(released, refuse)
                # Neither an event that the server already knows nor a consumer without FAIL_OPEN may run unprotected.
                for event in earlier, warifu.Event("fails-closed", "a"):
                    with fails_with("UNAVAILABLE"):
                        client.do(event, never)

            # Finished runs are recorded. The run that raised is reported to operators as a finding, and leaves no record.
            until(lambda: server.state(large) == "COMPLETED")
            assert until(lambda: server.record(ran).get("result"))["result"] == base64.b64encode(b"true").decode()
            until(lambda: "unprotected_unknown" in json.dumps(server.cli("findings", "list")))
            assert [until(lambda event=event: server.state(event)) for event in (unknown, released)] == ["ABSENT", "ABSENT"]


def test_forked_child_renews_and_completes_while_its_parent_does(other, server, event):
    def child():
        lost = other.do(replace(event, id=f"{event.id}-child"), lambda grant: time.sleep(4.2) or grant.lost, lease=4).value
        other.close()
        warifu._engine.close_all()  # the exit handler, which multiprocessing skips
        sys.exit(int(lost))

    def parent(grant):
        process = multiprocessing.get_context("fork").Process(target=child)
        with other._engine()._lock, other._engine().backlog._lock:  # as if another thread held them
            process.start()
        process.join(TIMEOUT)
        process.kill()
        return [process.exitcode, grant.lost]

    assert other.do(event, parent, lease=4).value == [0, False]  # neither the child nor the parent lost its lease
    assert server.state(replace(event, id=f"{event.id}-child")) == "COMPLETED"


@pytest.mark.parametrize(("kind", "run"), [("Client", ""), ("AsyncClient", "asyncio.run")])
def test_exit_sends_a_pending_release_of_a_dropped_client(proxy, server, event, kind, run):
    program = f"""
import asyncio, contextlib, gc, warifu
def refuse(_): raise warifu.Retryable
with contextlib.suppress(warifu.WarifuError):
    {run}(warifu.{kind}(timeout=30).do(warifu.Event("orders", "{event.id}"), refuse, lease=300))
gc.collect()
"""
    # Unlike that of a lost request, this error refers to no frame that would keep the client's state alive.
    proxy.rewrite["Release"] = lambda _, forward: forward() if len(proxy.requests["Release"]) > 3 else (503, b"")
    settings = {"WARIFU_URL": proxy.url, "WARIFU_API_KEY": server.key}
    subprocess.run([sys.executable, "-c", program], env=ENV | settings, timeout=TIMEOUT, check=True)
    assert server.state(event) == "RELEASED"


@pytest.mark.parametrize("kind", [warifu.Client, warifu.AsyncClient])
def test_dropped_client_closes_its_sockets(server, event, kind):
    with TCPProxy("127.0.0.1", urlsplit(server.url).port) as proxy:
        client = kind(f"http://127.0.0.1:{proxy.port}", api_key=server.key, timeout=30)
        end = client.do(event, lambda _: 1)
        assert (end if kind is warifu.Client else asyncio.run(end)).value == 1
        assert proxy.open
        del client, end
        until(lambda: not proxy.open)


def test_process_without_threads_runs_nothing(other, server, held_event, monkeypatch):
    """It could not renew the lease."""

    def refuse(_):
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patch, fails_with("OVERLOADED"):
        patch.setattr(threading.Thread, "start", refuse)
        other.do(held_event, never, lease=300)
    assert other.do(held_event, lambda _: 1).value == 1


def test_close_resends_an_interrupted_completion_while_its_lease_lasts(server, proxy, event, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt  # as a soft time limit does

    monkeypatch.setattr(Delivery, "confirm", interrupt)
    proxy.lose_requests["Complete"] = 20  # more than close can send in one timeout
    with pytest.raises(KeyboardInterrupt), warifu.Client(proxy.url, api_key=server.key, timeout=2) as client:
        client.do(event, lambda _: 1, lease=300)
    assert server.state(event) == "COMPLETED"


def test_closed_client_refuses_events(other, event):
    other.do(event, lambda _: 1)
    other.close()
    with fails_with("CLOSED"):
        other.do(event, never)


def test_rotated_key_file_completes_a_running_event(server, event, tmp_path, monkeypatch):
    file, old = tmp_path / "key", server.new_key()
    file.write_text(f"{old['secret']}\r\n", "utf-16")
    monkeypatch.delenv("WARIFU_API_KEY", raising=False)
    monkeypatch.setenv("WARIFU_API_KEY_FILE", os.fspath(file))

    def rotate(_):
        file.write_text(server.key)
        server.cli("keys", "revoke", old["key"]["id"], "--reason", "rotated", "--yes")

    with warifu.Client(server.url, timeout=30) as client:
        client.do(event, rotate)
    assert server.state(event) == "COMPLETED"


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "latin-1"])
def test_key_file_in_another_encoding_is_refused(server, event, encoding, tmp_path):
    (tmp_path / "key").write_text(server.key + "é" * (encoding == "latin-1"), encoding)
    with warifu.Client(server.url, api_key=tmp_path / "key") as client, fails_with("UNAUTHENTICATED"):
        client.do(event, never)


def test_missing_or_wrong_settings_lose_no_message(server, event, tmp_path, monkeypatch):
    for name in "WARIFU_URL", "WARIFU_API_KEY", "WARIFU_API_KEY_FILE":
        monkeypatch.delenv(name, raising=False)
    urls = [(None, server.key), ("127.0.0.1:1", server.key), ("http://127.0.0.1:99999", server.key)]
    for url, key in [*urls, (server.url, None), (server.url, "wrong"), (server.url, tmp_path / "none")]:
        with warifu.Client(url, api_key=key) as client, pytest.raises(warifu.WarifuError) as caught:
            client.do(event, never)
        # The message is redelivered after at least a minute, because an operator must correct the setting.
        assert warifu.disposition(caught.value).delay >= 60, caught.value
