/** The Go and TypeScript SDKs can share one inbox table, which records events in the application's PostgreSQL database. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Completion, Outcome, WarifuEvent } from "../../src/api/event.js";
import type { InboxResult } from "../../src/pg.js";
import { ddl } from "../../src/pg.js";
import { utf8 } from "../../src/encoding/text.js";
import { reject } from "../../src/do/handler-error.js";
import fc from "../fast-check.js";
import { programOf } from "../programs.js";
import { soak } from "../soak.js";
import type { SchemaConnection } from "./postgres.js";
import type { OpenShop, Shop } from "./shop.js";
import { hour, newInbox } from "./shop.js";

/** A request to the Go worker. It mirrors the `order` type in goworker/main.go. */
interface GoRequest {
  readonly Dialect?: string;
  readonly Table?: string;
  readonly URL?: string;
  readonly Tenant?: string;
  readonly Consumer?: string;
  readonly ID?: string;
  readonly Digests?: readonly { readonly Scheme: string; readonly Value: string }[];
  readonly RetentionMs?: number;
  readonly MaxBody?: number;
  readonly Outcome?: string;
  readonly Body?: string;
  readonly ContentType?: string;
  readonly Metadata?: Readonly<Record<string, string>>;
  readonly Item?: string;
  readonly Change?: number;
}

interface GoResponse {
  readonly Text: string;
  readonly Applied: boolean;
  readonly Replayed: boolean;
  readonly Accepted: boolean;
  readonly Outcome: string;
  readonly Omitted: string;
  readonly ContentType: string;
  readonly Body: string | null;
  readonly Metadata: Readonly<Record<string, string>> | null;
  readonly CompletedMs: number;
  readonly Error: string;
  readonly Mismatch: boolean;
  readonly InDoubt: boolean;
}

/** A process that applies events with the Go SDK. */
interface Worker {
  send(request: GoRequest): Promise<GoResponse>;
  stop(): Promise<void>;
}

/** A delivery that either SDK can apply. */
interface Delivery {
  readonly tenant: string;
  readonly event: WarifuEvent;
  readonly completion: Completion & { readonly body: Uint8Array };
}

const retentionMs = 7 * hour + 1;
const maxBody = 40;

export function goTests(open: OpenShop): void {
  let go: Worker;
  beforeAll(() => {
    go = startWorker();
  });
  afterAll(() => go.stop());

  test("ddl is what `warifu inbox ddl` prints, byte for byte", async () => {
    for (const dialect of ["postgres", "cockroach"] as const) {
      // A table name may have 56 characters.
      for (const table of ["warifu_inbox", "app.seen", "x".repeat(56)]) {
        const { Text, Error } = await go.send({ Dialect: dialect, Table: table });
        expect([Error, ddl(dialect, table)]).toEqual(["", Text]);
      }
    }
    for (const table of ["x".repeat(57), "A", "a.b.c", "1a", "a;b"]) {
      const { Error } = await go.send({ Dialect: "postgres", Table: table });
      expect(() => ddl("postgres", table)).toThrow(new TypeError(Error));
    }
  });

  test("both write the same rows, and each replays what the other has written", async () => {
    const shop = await open();
    await shop.observer.query(ddl("postgres", "by_go"));
    await fc.assert(
      fc.property(deliveries, async (delivery) => {
        await shop.observer.query("TRUNCATE warifu_inbox, by_go");
        // Each SDK writes to its own table, and the rows must be equal.
        const inNode = await applyInNode(shop, "warifu_inbox", delivery);
        const inGo = await go.send(goRequestOf(shop.connection, "by_go", delivery));
        expect([inNode.decision, inGo.Error, inGo.Applied]).toEqual(["GRANTED", "", true]);
        const { rows } = await shop.observer.query(`
          SELECT key_hash, tenant, consumer, event_id, digests, outcome, omitted, content_type, metadata, body, expires_at - recorded_at FROM warifu_inbox
          EXCEPT SELECT key_hash, tenant, consumer, event_id, digests, outcome, omitted, content_type, metadata, body, expires_at - recorded_at FROM by_go`);
        expect(rows).toEqual([]);
        // Each SDK then replays from the other's table.
        const replayedInNode = await applyInNode(shop, "by_go", delivery);
        const replayedInGo = await go.send(goRequestOf(shop.connection, "warifu_inbox", delivery));
        expect([replayedInNode.decision, replayedInGo.Replayed]).toEqual(["DUPLICATE", true]);
        expect(withoutTime(asGoResponse(replayedInNode))).toEqual(withoutTime({ ...inGo, Applied: false, Replayed: true }));
        expect(asGoResponse(inNode)).toEqual({ ...replayedInGo, Applied: true, Replayed: false });
      }),
      { numRuns: soak(8, 500) },
    );
  });

  test("each SDK detects mismatches and in-doubt records in the other's rows", async () => {
    const shop = await open();
    const delivery = (id: string, content: number): Delivery => ({
      tenant: "",
      event: { consumer: "c", id, digests: [{ scheme: "s", value: Uint8Array.of(content) }] },
      completion: { body: utf8("done") },
    });
    const inNode = (id: string, content: number): Promise<string> =>
      applyInNode(shop, "warifu_inbox", delivery(id, content)).then((r) => r.decision);
    const inGo = (id: string, content: number): Promise<GoResponse> =>
      go.send(goRequestOf(shop.connection, "warifu_inbox", delivery(id, content)));
    // The second argument is the event's content. TypeScript writes E1, and Go writes E2.
    expect([
      await inNode("E1", 1), (await inGo("E1", 2)).Mismatch, (await inGo("E1", 1)).Replayed,
    ]).toEqual(["GRANTED", true, true]);
    expect([(await inGo("E2", 1)).Applied, await inNode("E2", 2), await inNode("E2", 1)]).toEqual([
      true, "MISMATCH", "DUPLICATE",
    ]);
    // A record without an outcome is in doubt: its handler may or may not have finished.
    await shop.observer.query("UPDATE warifu_inbox SET outcome = 0");
    expect([await inNode("E2", 1), (await inGo("E1", 1)).InDoubt]).toEqual(["IN_DOUBT", true]);
  });

  test("concurrent Go and TypeScript workers apply an event once", async () => {
    const shop = await open();
    const event: WarifuEvent = { consumer: "c", id: "E1" };
    const request = {
      ...goRequestOf(shop.connection, "warifu_inbox", { tenant: "", event, completion: { body: utf8("done") } }),
      Item: "item",
      Change: -3,
    };
    const testInbox = newInbox();
    const inNode = Array.from({ length: 8 }, () =>
      testInbox.run(shop.pool, event, async (tx) => {
        await tx.query("UPDATE stock SET quantity = quantity - 3 WHERE item = 'item'");
        return { body: "done" };
      }),
    );
    const inGo = Array.from({ length: 8 }, () => go.send(request));
    const applied = [
      ...(await Promise.all(inNode)).map((r) => r.decision === "GRANTED"), ...(await Promise.all(inGo)).map((a) => a.Applied),
    ];
    expect(applied.filter(Boolean)).toHaveLength(1);
    // One effect took three of the 100 items.
    await shop.expectQuantityAndRecords(97, 1);
  });
}

/** Events and completions at the edges of what is allowed. */
const texts = fc.string({ unit: "binary", maxLength: 12 }).map((t) => t.replaceAll("\0", "0"));
const names = fc.string({ unit: fc.constantFrom("a", "Z", "0", ".", "_", "/", "-"), minLength: 1, maxLength: 128 });
const bytes = (minLength: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ minLength, maxLength: 64 });
const deliveries: fc.Arbitrary<Delivery> = fc.record({
  tenant: fc.oneof(fc.constant(""), names),
  event: fc.record({
    consumer: names,
    id: fc.oneof(texts.map((t) => `i${t}`), fc.constant("ü".repeat(256))),
    digests: fc.uniqueArray(fc.record({ scheme: texts.map((t) => `${t}s`), value: bytes(1) }), {
      maxLength: 8,
      selector: (d) => d.scheme,
    }),
  }),
  completion: fc.record({
    outcome: fc.constantFrom<Outcome>("SUCCEEDED", "REJECTED"),
    body: bytes(0),
    contentType: texts,
    metadata: fc.dictionary(fc.oneof(texts, fc.constantFrom("__proto__", "10", "9", "\u{1f600}", "\uffff", "a\u0000")), fc.string({ unit: "binary", maxLength: 12 }), {
      maxKeys: 6,
    }),
  }),
});

function applyInNode(shop: Shop, table: string, { tenant, event, completion }: Delivery): Promise<InboxResult> {
  const testInbox = newInbox({ table, retentionMs, maxBody });
  return (tenant === "" ? testInbox : testInbox.forTenant(tenant)).run(shop.pool, event, () => {
    if (completion.outcome === "REJECTED") throw reject(completion);
    return completion;
  });
}

function goRequestOf(connection: SchemaConnection, table: string, { tenant, event, completion }: Delivery): GoRequest {
  const { user, password, host, port, database, options } = connection;
  const login = `${encodeURIComponent(user)}:${encodeURIComponent(password)}`;
  return {
    URL: `postgres://${login}@${host}:${String(port)}/${database}?options=${encodeURIComponent(options)}`,
    Table: table,
    Tenant: tenant,
    Consumer: event.consumer,
    ID: event.id,
    Digests: (event.digests ?? []).map(({ scheme, value }) => ({ Scheme: scheme, Value: base64(value) })),
    RetentionMs: retentionMs,
    MaxBody: maxBody,
    Outcome: completion.outcome ?? "SUCCEEDED",
    ...(completion.body.length > 0 && { Body: base64(completion.body) }),
    ContentType: completion.contentType ?? "",
    ...(completion.metadata !== undefined && { Metadata: completion.metadata }),
  };
}

function base64(value: Uint8Array): string {
  return Buffer.from(value).toString("base64");
}

/** Converts a result to the Go worker's format. */
function asGoResponse(r: InboxResult): GoResponse {
  if (r.decision !== "GRANTED" && r.decision !== "DUPLICATE") throw new Error(r.decision);
  const { outcome, omitted, contentType, body, metadata, completedAt } = r.stored;
  return {
    Text: "",
    Applied: r.decision === "GRANTED",
    Replayed: r.decision === "DUPLICATE",
    Accepted: r.accepted,
    Outcome: outcome,
    Omitted: omitted,
    ContentType: contentType,
    Body: body.length > 0 ? base64(body) : null,
    Metadata: Object.keys(metadata).length > 0 ? metadata : null,
    CompletedMs: completedAt?.getTime() ?? 0,
    Error: "",
    Mismatch: false,
    InDoubt: false,
  };
}

/** Drops the completion time, which differs between the two tables. */
function withoutTime({ CompletedMs, ...rest }: GoResponse): Omit<GoResponse, "CompletedMs"> {
  expect(CompletedMs).toBeGreaterThan(0);
  return { ...rest, Metadata: Object.keys(rest.Metadata ?? {}).length > 0 ? rest.Metadata : null };
}

/** Starts the worker, whose package is beside this file. */
function startWorker(): Worker {
  const worker = spawn(programOf("goworker"), [], { stdio: ["pipe", "pipe", "inherit"] });
  const waiting: ((response: GoResponse) => void)[] = [];
  createInterface({ input: worker.stdout }).on("line", (line) => {
    waiting.shift()?.(JSON.parse(line) as GoResponse);
  });
  return {
    send: (request) =>
      new Promise((resolve) => {
        waiting.push(resolve);
        worker.stdin.write(`${JSON.stringify(request)}\n`);
      }),
    stop: async () => {
      const ended = once(worker, "exit");
      worker.stdin.end();
      expect(await ended).toEqual([0, null]);
    },
  };
}
