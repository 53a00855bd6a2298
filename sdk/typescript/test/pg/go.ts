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
import type { Place } from "./postgres.js";
import type { OpenShop, Shop } from "./shop.js";
import { hour, inbox } from "./shop.js";

/** What the Go worker is asked, as its `order`. */
interface Order {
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

interface Answer {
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

/** A process that applies with the Go SDK. */
interface Worker {
  ask(order: Order): Promise<Answer>;
  stop(): Promise<void>;
}

/** A delivery for either side. */
interface Delivery {
  readonly tenant: string;
  readonly event: WarifuEvent;
  readonly done: Completion & { readonly body: Uint8Array };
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
      for (const table of ["warifu_inbox", "app.seen", "x".repeat(56)]) {
        const { Text, Error } = await go.ask({ Dialect: dialect, Table: table });
        expect([Error, ddl(dialect, table)]).toEqual(["", Text]);
      }
    }
    for (const table of ["x".repeat(57), "A", "a.b.c", "1a", "a;b"]) {
      const { Error } = await go.ask({ Dialect: "postgres", Table: table });
      expect(() => ddl("postgres", table)).toThrow(new TypeError(Error));
    }
  });

  test("both write the same rows, and each replays what the other has written", async () => {
    const shop = await open();
    await shop.other.query(ddl("postgres", "by_go"));
    await fc.assert(
      fc.asyncProperty(deliveries, async (delivery) => {
        await shop.other.query("TRUNCATE warifu_inbox, by_go");
        const here = await byNode(shop, "warifu_inbox", delivery);
        const there = await go.ask(orderOf(shop.place, "by_go", delivery));
        expect([here.decision, there.Error, there.Applied]).toEqual(["GRANTED", "", true]);
        const { rows } = await shop.other.query(`
          SELECT key_hash, tenant, consumer, event_id, digests, outcome, omitted, content_type, metadata, body, expires_at - recorded_at FROM warifu_inbox
          EXCEPT SELECT key_hash, tenant, consumer, event_id, digests, outcome, omitted, content_type, metadata, body, expires_at - recorded_at FROM by_go`);
        expect(rows).toEqual([]);
        const replayedHere = await byNode(shop, "by_go", delivery);
        const replayedThere = await go.ask(orderOf(shop.place, "warifu_inbox", delivery));
        expect([replayedHere.decision, replayedThere.Replayed]).toEqual(["DUPLICATE", true]);
        expect(withoutTime(asAnswer(replayedHere))).toEqual(withoutTime({ ...there, Applied: false, Replayed: true }));
        expect(asAnswer(here)).toEqual({ ...replayedThere, Applied: true, Replayed: false });
      }),
      { numRuns: soak(8, 500) },
    );
  });

  test("each tells the other's conflicts, and records that somebody committed too early", async () => {
    const shop = await open();
    const delivery = (id: string, content: number): Delivery => ({
      tenant: "",
      event: { consumer: "c", id, digests: [{ scheme: "s", value: Uint8Array.of(content) }] },
      done: { body: utf8("done") },
    });
    const here = (id: string, content: number): Promise<string> =>
      byNode(shop, "warifu_inbox", delivery(id, content)).then((r) => r.decision);
    const there = (id: string, content: number): Promise<Answer> =>
      go.ask(orderOf(shop.place, "warifu_inbox", delivery(id, content)));
    expect([await here("E1", 1), (await there("E1", 2)).Mismatch, (await there("E1", 1)).Replayed]).toEqual(["GRANTED", true, true]);
    expect([(await there("E2", 1)).Applied, await here("E2", 2), await here("E2", 1)]).toEqual([true, "MISMATCH", "DUPLICATE"]);
    await shop.other.query("UPDATE warifu_inbox SET outcome = 0");
    expect([await here("E2", 1), (await there("E1", 1)).InDoubt]).toEqual(["IN_DOUBT", true]);
  });

  test("workers of both at once take an event once", async () => {
    const shop = await open();
    const event: WarifuEvent = { consumer: "c", id: "E1" };
    const order = { ...orderOf(shop.place, "warifu_inbox", { tenant: "", event, done: { body: utf8("done") } }), Item: "item", Change: -3 };
    const box = inbox();
    const here = Array.from({ length: 8 }, () =>
      box.run(shop.pool, event, async (tx) => {
        await tx.query("UPDATE stock SET quantity = quantity - 3 WHERE item = 'item'");
        return { body: "done" };
      }),
    );
    const there = Array.from({ length: 8 }, () => go.ask(order));
    const applied = [...(await Promise.all(here)).map((r) => r.decision === "GRANTED"), ...(await Promise.all(there)).map((a) => a.Applied)];
    expect(applied.filter(Boolean)).toHaveLength(1);
    await shop.want(97, 1);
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
  done: fc.record({
    outcome: fc.constantFrom<Outcome>("SUCCEEDED", "REJECTED"),
    body: bytes(0),
    contentType: texts,
    metadata: fc.dictionary(fc.oneof(texts, fc.constantFrom("__proto__", "10", "9", "\u{1f600}", "\uffff", "a\u0000")), fc.string({ unit: "binary", maxLength: 12 }), {
      maxKeys: 6,
    }),
  }),
});

function byNode(shop: Shop, table: string, { tenant, event, done }: Delivery): Promise<InboxResult> {
  const box = inbox({ table, retentionMs, maxBody });
  return (tenant === "" ? box : box.forTenant(tenant)).run(shop.pool, event, () => {
    if (done.outcome === "REJECTED") throw reject(done);
    return done;
  });
}

function orderOf(place: Place, table: string, { tenant, event, done }: Delivery): Order {
  const login = `${encodeURIComponent(place.user)}:${encodeURIComponent(place.password)}`;
  return {
    URL: `postgres://${login}@${place.host}:${String(place.port)}/${place.database}?options=${encodeURIComponent(place.options)}`,
    Table: table,
    Tenant: tenant,
    Consumer: event.consumer,
    ID: event.id,
    Digests: (event.digests ?? []).map(({ scheme, value }) => ({ Scheme: scheme, Value: base64(value) })),
    RetentionMs: retentionMs,
    MaxBody: maxBody,
    Outcome: done.outcome ?? "SUCCEEDED",
    ...(done.body.length > 0 && { Body: base64(done.body) }),
    ContentType: done.contentType ?? "",
    ...(done.metadata !== undefined && { Metadata: done.metadata }),
  };
}

function base64(value: Uint8Array): string {
  return Buffer.from(value).toString("base64");
}

/** A result as the Go worker tells its own. */
function asAnswer(r: InboxResult): Answer {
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

/** Two deliveries of the same event into two tables are done at two times. */
function withoutTime({ CompletedMs, ...rest }: Answer): Omit<Answer, "CompletedMs"> {
  expect(CompletedMs).toBeGreaterThan(0);
  return { ...rest, Metadata: Object.keys(rest.Metadata ?? {}).length > 0 ? rest.Metadata : null };
}

/** Starts the worker, whose package is beside this file. */
function startWorker(): Worker {
  const worker = spawn(programOf("goworker"), [], { stdio: ["pipe", "pipe", "inherit"] });
  const waiting: ((answer: Answer) => void)[] = [];
  createInterface({ input: worker.stdout }).on("line", (line) => {
    waiting.shift()?.(JSON.parse(line) as Answer); // as the worker writes it
  });
  return {
    ask: (order) =>
      new Promise((resolve) => {
        waiting.push(resolve);
        worker.stdin.write(`${JSON.stringify(order)}\n`);
      }),
    stop: async () => {
      const ended = once(worker, "exit");
      worker.stdin.end();
      expect(await ended).toEqual([0, null]);
    },
  };
}
