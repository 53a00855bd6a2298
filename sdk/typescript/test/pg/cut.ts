import pg from "pg";
import { expect, test } from "vitest";
import type { InboxConfig, InboxResult } from "../../src/pg.js";
import { isRetryable } from "../../src/pg.js";
import type { Cut } from "./proxy.js";
import { startProxy } from "./proxy.js";
import type { OpenShop, Shop } from "./shop.js";
import { bodyOf, deliver, inbox } from "./shop.js";
import { change, event } from "./stock.js";

/**
 * The statements of a transaction that makes an effect, and of one that finds it made; and
 * those among them at which it is cut: the others are cut in the first of the tables.
 */
const fresh = ["BEGIN", "INSERT", "the effect", "UPDATE", "COMMIT"];
const undoing = ["BEGIN", "INSERT", "SAVEPOINT", "the effect", "RELEASE", "UPDATE", "COMMIT"];
const again = ["BEGIN", "INSERT", "SELECT", "COMMIT"];

const tables: readonly (readonly [string, readonly string[], readonly string[], Partial<InboxConfig>, boolean])[] = [
  ["a new event", fresh, fresh, {}, false],
  ["a new event with undoRejected", undoing, ["SAVEPOINT", "RELEASE"], { undoRejected: true }, false],
  ["a duplicate", again, ["SELECT", "COMMIT"], {}, true],
];
const sides = ["before", "after"] as const;

function cutsOf(statements: readonly string[], only: readonly string[]): readonly (Cut & { readonly name: string })[] {
  return statements.flatMap((name, i) => (only.includes(name) ? sides.map((when) => ({ name, statement: i + 1, when })) : []));
}

export function cutTests(open: OpenShop): void {
  test.each(tables)("%s: wherever its connection is cut, there is one effect", async (_, statements, only, config, known) => {
    const shop = await open();
    const proxy = await startProxy(shop.place.host, shop.place.port);
    let left = 100;
    let records = 0;
    try {
      for (const cut of cutsOf(statements, only)) {
        const id = `${cut.when} ${cut.name}`;
        for (const attempts of [1, 10]) {
          const name = `${id}, ${String(attempts)}`;
          const committed = cut.when === "after" && cut.name === "COMMIT";
          if (known) await deliver(shop.pool, name, -1);
          const before = proxy.cuts();
          proxy.arm(cut);
          const result = await through(shop, proxy.port, name, { ...config, attempts });
          expect([id, proxy.cuts() - before]).toEqual([id, 1]);
          left--;
          records++;
          if (attempts > 1) {
            expect([id, result]).toMatchObject([id, { accepted: true, decision: committed || known ? "DUPLICATE" : "GRANTED" }]);
            expect(bodyOf(result as InboxResult)).toBe("changed by -1"); // it was accepted
          } else {
            // Nobody is told that it is done, or was not done, where that is open.
            expect([id, isRetryable(result)]).toEqual([id, true]);
            expect([id, result]).toMatchObject([id, { notApplied: cut.name !== "COMMIT" }]);
            const made = committed || known ? 0 : 1;
            await shop.want(left + made, records - made);
            expect((await deliver(shop.pool, name, -1)).decision).toBe(made === 1 ? "GRANTED" : "DUPLICATE");
          }
          await shop.want(left, records);
        }
      }
    } finally {
      proxy.stop();
    }
  });

  test("a connection that breaks between two statements ends no process, and the transaction is run again", async () => {
    const shop = await open();
    let runs = 0;
    const result = await inbox().run(shop.pool, event("E1", -3), async (tx) => {
      if (++runs === 1) {
        const { rows } = await tx.query<{ pid: number }>("SELECT pg_backend_pid() AS pid");
        // Not events.once, which would listen to the error, too.
        const broken = new Promise((resolve) => tx.once("end", resolve));
        await shop.other.query("SELECT pg_terminate_backend($1)", [rows[0]?.pid]);
        await broken;
      }
      return change(tx, "item", -3);
    });
    expect([runs, result.decision]).toEqual([2, "GRANTED"]);
    await shop.want(97, 1);
  });
}

/** A delivery through the proxy, over connections of its own. */
async function through(shop: Shop, port: number, id: string, config: Partial<InboxConfig>): Promise<unknown> {
  const pool = new pg.Pool({ ...shop.place, host: "127.0.0.1", port, max: 1 });
  pool.on("error", () => undefined);
  try {
    return await deliver(pool, id, -1, "item", inbox(config)).catch((error: unknown) => error);
  } finally {
    await pool.end();
  }
}

