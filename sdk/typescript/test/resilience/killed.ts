/** Real servers and processes that are killed, as `kill -9` does. */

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
import { event, refusal } from "./play.js";
import { workerProgram } from "./processes.js";

const consumer = "stock";

test("a server that is killed between grant and completion, and with every reply", async () => {
  await using server = await startDev();
  const { url, apiKey } = server;
  let strikes = "";
  /** Has the server killed when it has answered, and the answer lost. */
  const lossy = async (input: RequestInfo | URL, init?: RequestInit): Promise<Response> => {
    const response = await fetch(input, init);
    if (strikes === "" || !(input instanceof Request ? input.url : String(input)).endsWith(strikes)) return response;
    strikes = "";
    await server.kill();
    await server.restart();
    throw new TypeError("the reply is lost");
  };
  await using client = createClient({ url, apiKey, fetch: lossy });
  for (const call of ["", "/BatchClaim", "/BatchComplete"]) {
    const id = `killed at ${call === "" ? "work" : call}`;
    strikes = call;
    const fences: bigint[] = [];
    const result = await client.do(event(id), async (grant) => {
      if (grant.unprotected) throw new Error("nobody protects it");
      fences.push(grant.fence);
      if (call === "") {
        await server.kill();
        await server.restart();
      }
      return { body: "once" };
    });
    expect([id, strikes, result.decision]).toEqual([id, "", "GRANTED"]);
    const again = await client.do(event(id), () => {
      throw new Error("ran twice");
    });
    if (again.decision !== "DUPLICATE") throw new Error(again.decision);
    expect([textOf(again.stored), fences]).toEqual(["once", [(await client.lookup(consumer, id)).fence]]);
  }
});

/** An address that leads to one server, and later to another. */
async function newAddress(): Promise<{ url: string; leadTo: (url: string) => void; close: () => void }> {
  let port = 0;
  const sockets = new Set<Socket>();
  const address = createServer((near) => {
    const far = connect(port, "127.0.0.1");
    for (const [from, to] of [[near, far], [far, near]] as const) {
      sockets.add(from);
      from.on("error", () => undefined); // its close says the same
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

// What takes over has the store of the first: here its folder, elsewhere its database.
test("one server's work goes on with another one behind the same address", async () => {
  const data = await mkdtemp(join(tmpdir(), "warifu-failover-"));
  const address = await newAddress();
  const first = await startDev({ args: ["--data", data] });
  address.leadTo(first.url);
  const client = createClient({ url: address.url, apiKey: first.apiKey });
  const left = await client.claim(event("left"));
  if (left.decision !== "GRANTED") throw new Error(left.decision);
  await first.kill();
  expect(await refusal(client.claim(event("between")))).toMatchObject({ kind: "UNAVAILABLE", onUnavailable: "FAIL_CLOSED" });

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

// The server is away, and then the worker is killed while it runs. The next process tells the
// server all that the journal knows: what ended has a result, and of the last nobody knows.
test("a client that is killed while it runs unprotected", async () => {
  await using server = await startDev();
  const program = await workerProgram();
  const { url, apiKey } = server;
  await server.kill();
  const journal = join(program.folder, "journal");
  const worker = program.hire({ work: "run unprotected", url, apiKey, eventIds: ["ended", "under way"], journal });
  await worker.expect("ended unprotected: true", "ended UNPROTECTED", "under way unprotected: true");
  await worker.kill();
  await server.restart();

  const told: Reconciled[] = [];
  const all = new EventTarget();
  const settled = once(all, "told"); // closing cuts off the request that is under way, and makes it again
  const client = createClient({
    url, apiKey, journal: await fileJournal(journal), failurePolicy: "FAIL_OPEN",
    onReconciled: (r) => {
      if (told.push(r) === 2) all.dispatchEvent(new Event("told"));
    },
  });
  let effects = 0;
  const count = (): void => {
    effects++;
  };
  const again = await client.do(event("ended"), count);
  if (again.decision !== "DUPLICATE") throw new Error(again.decision);
  expect(textOf(again.stored)).toBe("of ended");
  await settled;
  expect(told).toMatchObject([
    { eventId: "ended", ran: true, settlement: "RECORDED", state: "COMPLETED" },
    { eventId: "under way", ran: false, settlement: "UNKNOWN_RUN", state: "ABSENT" },
  ]);
  expect(told[1]).toHaveProperty("findingId", expect.stringMatching(/./));
  await client.close();

  // The event comes again, and the journal is empty.
  const next = createClient({ url, apiKey, journal: await fileJournal(journal), onReconciled: (r) => told.push(r) });
  expect(await next.do(event("under way"), count)).toMatchObject({ decision: "GRANTED" });
  await next.close();
  expect([effects, told.length]).toEqual([1, 2]);
});
