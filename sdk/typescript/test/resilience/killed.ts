/** Real servers and workers that are killed with SIGKILL. */

import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import type { Socket } from "node:net";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import type { Reconciled } from "../../src/index.js";
import { createClient, textOf } from "../../src/index.js";
import { fileJournal } from "../../src/node.js";
import { startDev } from "../../src/testing/dev.js";
import { listen } from "../listen.js";
import { event, expectWarifuError } from "./simulation.js";
import { workerProgram } from "./processes.js";

const consumer = "stock";

test("the handler runs once when the server is killed during it, or before a claim or completion response arrives", async () => {
  await using server = await startDev();
  const { url, apiKey } = server;
  let killAfterCall = "";
  /** After the server responds to `killAfterCall`, kills and restarts it, and drops the response. */
  const lossy = async (input: RequestInfo | URL, init?: RequestInit): Promise<Response> => {
    const response = await fetch(input, init);
    if (killAfterCall === "" || !(input instanceof Request ? input.url : String(input)).endsWith(killAfterCall)) return response;
    killAfterCall = "";
    await server.kill();
    await server.restart();
    throw new TypeError("the reply is lost");
  };
  await using client = createClient({ url, apiKey, fetch: lossy });
  // The empty call kills the server during the handler instead.
  for (const call of ["", "/BatchClaim", "/BatchComplete"]) {
    const id = `killed at ${call === "" ? "work" : call}`;
    killAfterCall = call;
    const fences: bigint[] = [];
    const result = await client.do(event(id), async (grant) => {
      if (grant.unprotected) throw new Error("expected a protected grant");
      fences.push(grant.fence);
      if (call === "") {
        await server.kill();
        await server.restart();
      }
      return { body: "once" };
    });
    expect([id, killAfterCall, result.decision]).toEqual([id, "", "GRANTED"]);
    const again = await client.do(event(id), () => {
      throw new Error("ran twice");
    });
    if (again.decision !== "DUPLICATE") throw new Error(again.decision);
    expect([textOf(again.stored), fences]).toEqual(["once", [(await client.lookup(consumer, id)).fence]]);
  }
});

/** Starts a TCP proxy whose target server can be changed. */
async function startTcpProxy(): Promise<{ url: string; leadTo: (url: string) => void; close: () => void }> {
  let port = 0;
  const sockets = new Set<Socket>();
  const address = createServer((inbound) => {
    const outbound = connect(port, "127.0.0.1");
    for (const [from, to] of [[inbound, outbound], [outbound, inbound]] as const) {
      sockets.add(from);
      from.on("error", () => undefined); // the close handler cleans up
      from.on("close", () => {
        sockets.delete(from);
        to.destroy();
      });
      from.pipe(to);
    }
  });
  return {
    url: `http://127.0.0.1:${await listen(address)}`,
    leadTo: (url) => {
      port = Number(new URL(url).port);
    },
    close: () => {
      for (const socket of sockets) socket.destroy();
      address.close();
    },
  };
}

// The second server uses the first one's data directory, as a replica would use the same database.
test("a grant from a killed server completes on another server behind the same address", async () => {
  const data = await mkdtemp(join(tmpdir(), "warifu-failover-"));
  const address = await startTcpProxy();
  const first = await startDev({ args: ["--data", data] });
  address.leadTo(first.url);
  const client = createClient({ url: address.url, apiKey: first.apiKey });
  const left = await client.claim(event("left"));
  if (left.decision !== "GRANTED") throw new Error(left.decision);
  await first.kill();
  expect(await expectWarifuError(client.claim(event("between")))).toMatchObject({
    kind: "UNAVAILABLE", onUnavailable: "FAIL_CLOSED",
  });

  await using second = await startDev({ args: ["--data", data] });
  expect(second.url).not.toBe(first.url);
  address.leadTo(second.url);
  await client.complete(left.grant, { body: "across" });
  const again = await client.do(event("left"), () => {
    throw new Error("ran twice");
  });
  if (again.decision !== "DUPLICATE") throw new Error(again.decision);
  expect(textOf(again.stored)).toBe("across");
  let effects = 0;
  expect(await client.do(event("between"), () => { effects++; })).toMatchObject({ decision: "GRANTED" });
  expect(effects).toBe(1);
  await client.close();
  address.close();
  await first.stop();
  await second.stop();
  await rm(data, { recursive: true });
});

// The server is down, so the worker fails open: it runs handlers without grants, and logs them in a local journal. It is killed
// during its second handler. The next process reports the journal to the server: the finished run is recorded with its result,
// and the interrupted run is unknown, which opens a finding for an operator.
test("the journal of a worker killed while failing open is reconciled by the next process", async () => {
  await using server = await startDev();
  const program = await workerProgram();
  const { url, apiKey } = server;
  await server.kill();
  const journal = join(program.directory, "journal");
  const worker = program.spawnWorker({ work: "run unprotected", url, apiKey, eventIds: ["ended", "under way"], journal });
  await worker.expect("ended unprotected: true", "ended UNPROTECTED", "under way unprotected: true");
  await worker.kill();
  await server.restart();

  const reconciled: Reconciled[] = [];
  const notifier = new EventTarget();
  // Wait for this, because close would cancel and resend the request in flight.
  const bothReconciled = once(notifier, "reconciled");
  const client = createClient({
    url, apiKey, journal: await fileJournal(journal), failurePolicy: "FAIL_OPEN",
    onReconciled: (r) => {
      if (reconciled.push(r) === 2) notifier.dispatchEvent(new Event("reconciled"));
    },
  });
  let effects = 0;
  const count = (): void => {
    effects++;
  };
  const again = await client.do(event("ended"), count);
  if (again.decision !== "DUPLICATE") throw new Error(again.decision);
  expect(textOf(again.stored)).toBe("of ended");
  await bothReconciled;
  expect(reconciled).toMatchObject([
    { eventId: "ended", ran: true, settlement: "RECORDED", state: "COMPLETED" },
    { eventId: "under way", ran: false, settlement: "UNKNOWN_RUN", state: "ABSENT" },
  ]);
  expect(reconciled[1]).toHaveProperty("findingId", expect.stringMatching(/./));
  await client.close();

  // The interrupted event is granted on redelivery, and nothing is left to reconcile.
  const next = createClient({ url, apiKey, journal: await fileJournal(journal), onReconciled: (r) => reconciled.push(r) });
  expect(await next.do(event("under way"), count)).toMatchObject({ decision: "GRANTED" });
  await next.close();
  expect([effects, reconciled.length]).toEqual([1, 2]);
});
