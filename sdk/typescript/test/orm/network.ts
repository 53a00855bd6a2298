/** Recovery from connections that are reset or go silent. */

import { connect, createServer, Socket } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { transaction } from "../../src/pg.js";
import { endTimeoutMs, stuckPoolTimeoutMs } from "../../src/pg/deadline.js";
import { hangTimeoutMs, waitUntil } from "../time.js";
import { listen } from "../listen.js";
import { max, type Library } from "./libraries.js";
import { event, failure, ignore, inbox, latch, type Fixture } from "./fixture.js";

const statements = { BEGIN: /begin|start transaction/i, "the record": /warifu_inbox/, "the effect": /ledger/, COMMIT: /\bcommit;?\0/i };

export function networkTests(fixture: Fixture, name: string): void {
  test.each(Object.entries(statements))("retries and frees the connection after a reset at %s", async (_, statement) => {
    await deliverDespite(fixture, statement, (client) => client.resetAndDestroy());
  });

  const steps: Record<string, [RegExp, (library: Library, tx: object) => PromiseLike<unknown>]> = {
    "a statement without parameters": [/SELECT 42/, (library, tx) => library.raw(tx, "SELECT 42")],
    "a savepoint": [/savepoint/i, (library, tx) => library.nested(tx, () => Promise.resolve())],
    "the first of several queued statements": [/ledger/, (library, tx) =>
      Promise.allSettled([library.insert(tx, "e"), library.raw(tx, "DELETE FROM ledger")])],
  };
  test.each(Object.entries(steps))("retries and frees the connection after a reset at %s", async (_, [statement, step]) => {
    const { library } = await connectThrough(fixture, statement, (client) => client.resetAndDestroy());
    await inbox.run(library.db, event, async (tx) => step(library, tx).then(ignore));
    await useEverySlot(library);
    expect(await fixture.column("SELECT event_id FROM warifu_inbox")).toEqual(["e"]);
  });

  if (name === "Drizzle") readBackTest(fixture);
  if (name === "Kysely" || name === "Prisma") hiddenConnectionTests(fixture);
  else abortTests(fixture, name);

  if (!name.includes("postgres.js")) {
    test("a socket timeout frees silent connections", async () => {
      const sockets: Socket[] = [];
      const stream = (): Socket => {
        const socket = new Socket();
        sockets.push(socket);
        return socket.on("timeout", () => socket.destroy());
      };
      // Only the silent socket gets a timeout, so a slow machine cannot trigger one.
      await deliverDespite(
        fixture, /ledger/, (client) => sockets.find((s) => s.localPort === client.remotePort)?.setTimeout(1), { stream },
      );
    });
  }
}

function abortTests(fixture: Fixture, name: string): void {
  // postgres.js reveals a transaction's connection only after BEGIN.
  const silent = Object.entries(statements).slice(name.includes("postgres.js") ? 1 : 0, -1);
  test.each(silent)("an abort frees a connection that is silent at %s", async (_, statement) => {
    const { library } = await fillPool(fixture, statement);
    await inbox.run(library.db, event, async (tx) => library.insert(tx, "e").then(ignore));
    expect(await fixture.effectsAndRecordCount()).toEqual([["e"], 1]);
  });

  test.each(["COMMIT", "ROLLBACK"])("closes a connection that is silent at %s", async (end) => {
    const silenced = latch();
    let closed = false;
    const { library } = await connectThrough(fixture, new RegExp(`${end};?\0`, "i"), (client) => {
      client.on("close", () => (closed = true));
      silenced.open();
    });
    useFakeTimeouts();
    const ending = transaction(library.db, () => (end === "COMMIT" ? Promise.resolve() : Promise.reject(failure))).catch(ignore);
    await silenced.opened;
    await vi.advanceTimersByTimeAsync(endTimeoutMs);
    await ending;
    await waitUntil(() => closed);
  });

  // Version 3 crashes the process if its cancel request fails.
  if (name.endsWith("postgres.js 3")) return;
  test("an abort cancels the running statement", async () => {
    const abort = new AbortController();
    const sleeping = () =>
      fixture.column("SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'");
    const running = fixture.run((tx) => fixture.raw(tx, "DO 'BEGIN PERFORM pg_sleep(3600); END'"), abort.signal);
    await waitUntil(async () => (await sleeping()).length > 0);
    abort.abort();
    await expect(running).rejects.toThrow();
    await waitUntil(async () => (await sleeping()).length === 0);
  });
}

function hiddenConnectionTests(fixture: Fixture): void {
  test("a delivery fails instead of waiting for a pool of silent connections", async () => {
    const { library, sockets } = await fillPool(fixture, /ledger/);
    useFakeTimeouts();
    const handler = vi.fn();
    const failing = inbox.run(library.db, event, handler).catch((error: unknown) => error);
    await vi.advanceTimersByTimeAsync(stuckPoolTimeoutMs);
    expect(await failing).toMatchObject({ kind: "UNAVAILABLE", notApplied: true });
    vi.useRealTimers();
    for (const socket of sockets) socket.destroy();
    await useEverySlot(library);
    await inbox.run(library.db, event, async (tx) => library.insert(tx, "e").then(ignore));
    expect([handler.mock.calls, await fixture.effectsAndRecordCount()]).toEqual([[], [["e"], 1]]);
  });

  test("a delivery keeps waiting for a pool that is only busy", async () => {
    const [full, resume] = [latch(), latch()];
    let held = 0;
    const holders = Array.from({ length: max }, () => transaction(fixture.library.db, () => {
      if (++held === max) full.open();
      return resume.opened;
    }));
    await full.opened;
    useFakeTimeouts();
    const waiting = fixture.run(fixture.insert);
    await vi.advanceTimersByTimeAsync(2 * stuckPoolTimeoutMs).finally(resume.open);
    await Promise.all([...holders, waiting]);
    expect(await fixture.effectsAndRecordCount()).toEqual([["e"], 1]);
  });
}

function readBackTest(fixture: Fixture): void {
  test("a delivery fails instead of waiting for connections that went silent after their commits", async () => {
    const { library, sockets } = await connectThrough(fixture, /pg_xact_status/, ignore);
    onTestFinished(() => sockets.forEach((socket) => socket.destroy()));
    useFakeTimeouts();
    for (let i = 0; i <= max; i++) {
      const failing = transaction(library.db, () => Promise.resolve()).catch((error: unknown) => error);
      await waitUntil(() => sockets.length > i || i === max);
      await vi.advanceTimersByTimeAsync(stuckPoolTimeoutMs);
      expect(await failing).toMatchObject({ kind: "UNAVAILABLE", notApplied: i === max });
    }
  });
}

function useFakeTimeouts(): void {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"], shouldAdvanceTime: true, advanceTimeDelta: 1 });
  onTestFinished(() => void vi.useRealTimers());
}

/** Aborts one delivery for each slot of the pool, once its connection is silent at `statement`. */
async function fillPool(fixture: Fixture, statement: RegExp): Promise<Proxied> {
  const abort = new AbortController();
  const proxied = await connectThrough(fixture, statement, ignore);
  const { library, sockets } = proxied;
  const deliveries: Promise<unknown>[] = [];
  for (let i = 0; i < max; i++) {
    const insert = async (tx: object) => library.insert(tx, "aborted").then(ignore);
    const delivery = inbox.run(library.db, { ...event, id: String(i) }, insert, { signal: abort.signal });
    deliveries.push(delivery.catch((error: unknown) => error));
    await waitUntil(() => sockets.length > i);
  }
  abort.abort();
  expect(await Promise.all(deliveries)).toMatchObject(Array<object>(max).fill({ kind: "CANCELED" }));
  return proxied;
}

/** Delivers an event, although each slot of the pool meets `fault` once. */
async function deliverDespite(
  fixture: Fixture, statement: RegExp, fault: (client: Socket) => unknown, settings = {},
): Promise<void> {
  const { library, sockets } = await connectThrough(fixture, statement, fault, settings);
  await inbox.run(library.db, event, async (tx) => library.insert(tx, "e").then(ignore), { signal: AbortSignal.timeout(hangTimeoutMs) });
  expect([sockets.length, await fixture.effectsAndRecordCount()]).toEqual([max, [["e"], 1]]);
  await useEverySlot(library);
}

/** Hangs unless all of the pool's slots are free and work. */
async function useEverySlot(library: Library): Promise<void> {
  const full = latch();
  let held = 0;
  await Promise.all(Array.from({ length: max }, () => transaction(library.db, () => {
    if (++held === max) full.open();
    return full.opened;
  })));
}

interface Proxied {
  readonly library: Library;
  /** The connections that met the fault. They forward nothing afterwards. */
  readonly sockets: Socket[];
}

/** Connects through a proxy that replaces `statement` with `fault`, once for each slot of the pool. */
async function connectThrough(
  fixture: Fixture, statement: RegExp, fault: (client: Socket) => unknown, settings = {},
): Promise<Proxied> {
  const sockets: Socket[] = [];
  const proxy = createServer({ noDelay: true }, (client) => {
    const upstream = connect(fixture.connection.port, fixture.connection.host).setNoDelay();
    upstream.on("error", ignore).pipe(client);
    client.on("error", ignore).on("close", () => upstream.destroy());
    client.on("data", (data: Buffer) => {
      if (sockets.includes(client)) return;
      if (sockets.length < max && statement.test(data.toString("latin1"))) {
        sockets.push(client);
        fault(client);
      } else upstream.write(data);
    });
  });
  onTestFinished(() => void proxy.close());
  const library = await fixture.connect({ ...fixture.connection, ...settings, host: "127.0.0.1", port: await listen(proxy) });
  onTestFinished(() => library.close().then(ignore));
  return { library, sockets };
}
