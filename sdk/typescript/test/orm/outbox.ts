/** The outbox, against the Go SDK's writer and relay. */

import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { createOutbox, type OutboxEvent } from "../../src/pg.js";
import { insert } from "../../src/pg/outbox/statements.js";
import { programOf } from "../programs.js";
import { failure, outbox, type Fixture } from "./fixture.js";

async function go(...args: string[]): Promise<string> {
  return (await promisify(execFile)(programOf("gooutbox"), args)).stdout;
}

function urlOf({ connection: { host, port, user, password, database, options } }: Fixture): string {
  return `postgres://${encodeURIComponent(user)}:${encodeURIComponent(password)}@${host}:${port}/${database}?options=${encodeURIComponent(options)}`;
}

const time = new Date("2026-01-02T03:04:05.678Z");
const full = { id: "full", key: "é😀", topic: "orders", body: Uint8Array.of(0, 255), contentType: "a/b", headers: { z_z: "<\0>", a: "" }, time };
const fullInGo = { ID: "full", Key: full.key, Topic: "orders", Body: "AP8=", ContentType: "a/b", Headers: full.headers, Time: time.toISOString() };

export function outboxTests(fixture: Fixture): void {
  test("the Go relay publishes the committed events, each key's in order", async () => {
    const { key } = full;
    await expect(
      fixture.run((tx) => outbox.write(tx, { id: "undone", key }).then(() => Promise.reject(failure))),
    ).rejects.toBe(failure);
    let ids: string[] = [];
    for (let i = 0; i < 2; i++) await fixture.run(
      async (tx) => void (ids = await outbox.write(tx, full, { body: "é" }, { id: "2", key })),
    );
    await go("write", urlOf(fixture), JSON.stringify([{ ID: "3", Key: key }]));
    await fixture.library.transaction(async (tx) => {
      await expect(outbox.write(tx, { id: "full" })).rejects.toMatchObject({ code: "EXISTS" });
      await outbox.write(tx, { id: "4", key });
    });

    const published = (await go("relay", urlOf(fixture))).trim().split("\n").map((line) => JSON.parse(line) as { Key: string });
    expect(ids).toEqual(["full", expect.stringMatching(/^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/), "2"]);
    expect(published.filter((m) => m.Key === key)).toMatchObject([fullInGo, { ID: "2" }, { ID: "3" }, { ID: "4" }]);
    expect(published.filter((m) => m.Key !== key)).toMatchObject([{ ID: ids[1], Body: "w6k=" }]);
  });
}

/** The tests that do not depend on the library. */
export function outboxFormatTests(fixture: Fixture): void {
  test("the SQL is the Go SDK's", async () => {
    const bare = (text: string): string => text.replace(/^-- (?!Warifu).*\n/gm, "").trim();
    for (const dialect of ["postgres", "cockroach"] as const) {
      for (const table of ["app.events", "x".repeat(55)]) {
        expect(bare(createOutbox({ table }).ddl(dialect))).toBe(bare(await go("ddl", dialect, table)));
      }
    }
    for (const table of ["x".repeat(56), "a;b"]) expect(() => createOutbox({ table })).toThrow(TypeError);
    const theirs = readFileSync(new URL("../../../go/outbox/queries/insert.sql", import.meta.url), "utf8");
    expect(insert("warifu_outbox")).toBe(bare(theirs).replaceAll("outbox_now()", "(extract(epoch FROM now()) * 1000000)::INT8"));
  });

  test("both SDKs write the same rows, and lock keys in the same order", async () => {
    const events = ["😀", "\uFFFD", "b", "", "B", "b", ""].map((key, i) => ({ id: `é${i}`, key, time }));
    const rows = "SELECT to_jsonb(o) - 'seq' - 'changed_at' FROM warifu_outbox AS o ORDER BY cmin::TEXT::INT";
    await go("write", urlOf(fixture), JSON.stringify([fullInGo, ...events]));
    const theirs = await fixture.column(rows);
    await fixture.column("DELETE FROM warifu_outbox");
    await fixture.library.transaction((tx) => outbox.write(tx, full, ...events));
    expect(await fixture.column(rows)).toEqual(theirs);
  });

  test("an invalid event fails the call before anything is written", async () => {
    const [id, topic, header] = ["é".repeat(256), "t".repeat(255), "h".repeat(8184)];
    const invalid: unknown[] = [
      null, [{}], { payload: "x" }, { id: 7 }, { id: 0 }, { id: null }, { id: `${id}x` }, { id: "\0" }, { key: 7n }, { key: "\uD800" },
      { key: `${id}x` }, { topic: `${topic}x` }, { contentType: `${topic}x` }, { body: {} }, { body: new Uint8Array(2 ** 20 + 1) },
      { headers: { a: 1 } }, { headers: new Map() }, { headers: { a: `${header}x` } }, { time: 1 }, { time: new Date(NaN) },
    ];
    await fixture.library.transaction(async (tx) => {
      for (const event of invalid) await expect(outbox.write(tx, {}, event as OutboxEvent)).rejects.toMatchObject({ code: "INVALID" });
      await outbox.write(tx, { id, key: id, topic, contentType: topic, body: new Uint8Array(2 ** 20), headers: { a: header } });
    });
    expect(await fixture.column("SELECT id FROM warifu_outbox")).toEqual([id]);
  });
}
