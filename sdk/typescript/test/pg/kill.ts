/** Kills consumers of the PostgreSQL inbox with SIGKILL. A shop starts with 100 of "item" and none of "snack". */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { bun } from "../runtimes/programs.js";
import type { Delivery, Step } from "./child.js";
import type { OpenShop, Shop } from "./shop.js";
import { bodyOf, deliver } from "./shop.js";

const root = fileURLToPath(new URL("../..", import.meta.url));
const child = fileURLToPath(new URL("child.ts", import.meta.url));

/** Columns: the step of the kill, the quantity and record count after it, and whether the first redelivery is granted. */
const killPoints: readonly (readonly [Step, number, number, boolean])[] = [
  ["claimed", 100, 0, true],
  ["effect made", 100, 0, true],
  ["committed", 97, 1, false],
];

/** Columns: event ID, change, the child's output, and the quantity and record count afterwards. */
const orderTable: readonly (readonly [string, number, string, number, number])[] = [
  ["snack-7", 7, "GRANTED ack=true", 7, 1],
  ["snack-7", 7, "DUPLICATE ack=true", 7, 1],
  ["snack-7", 8, "MISMATCH ack=false", 7, 1],
  ["snack-8", 7, "GRANTED ack=true", 14, 2],
];

export function killTests(open: OpenShop): void {
  test.each(killPoints)(
    "a consumer killed at the step '%s' has one effect after redelivery",
    async (stop, quantity, records, grantedAgain) => {
      const shop = await open();
      await deliverAndKill(shop, { id: "E42", item: "item", by: -3, stop });
      await shop.expectQuantityAndRecords(quantity, records);
      for (const decision of grantedAgain ? ["GRANTED", "DUPLICATE"] : ["DUPLICATE", "DUPLICATE"]) {
        const result = await deliver(shop.pool, "E42", -3);
        expect([result.decision, result.accepted, bodyOf(result)]).toEqual([decision, true, "changed by -3"]);
      }
      await shop.expectQuantityAndRecords(97, 1);
      // E42 with other content is a mismatch. E43 takes more than is in stock, and its rejection is replayed.
      const other = await deliver(shop.pool, "E42", -4);
      expect([other.decision, other.accepted, bodyOf(other)]).toEqual(["MISMATCH", false, undefined]);
      for (const decision of ["GRANTED", "DUPLICATE"]) {
        const result = await deliver(shop.pool, "E43", -200);
        expect(result).toMatchObject({ decision, accepted: true, stored: { outcome: "REJECTED" } });
        expect(bodyOf(result)).toBe("not enough in stock");
      }
      await shop.expectQuantityAndRecords(97, 2);
    },
  );

  test("orders are deduplicated when each consumer is killed between commit and ack", async () => {
    const shop = await open();
    for (const [id, by, output, total, records] of orderTable) {
      const lines = await deliverAndKill(shop, { id, item: "snack", by, stop: "committed" });
      // The last line is the step "committed", and the result comes before it.
      expect([id, lines.at(-2)]).toEqual([id, output]);
      await shop.expectQuantityAndRecords(total, records, "snack");
    }
  });
}

/** Runs a delivery in a child process, sends it SIGKILL at the `stop` step, and returns its output. */
async function deliverAndKill(shop: Shop, delivery: Omit<Delivery, "connection">): Promise<readonly string[]> {
  const task = JSON.stringify({ ...delivery, connection: shop.connection } satisfies Delivery);
  // Bun runs TypeScript without a build. This also checks that the inbox works on Bun.
  const consumer = spawn(bun(), [child, task], { cwd: root, stdio: ["ignore", "pipe", "inherit"] });
  const ended = once(consumer, "exit");
  const output: string[] = [];
  for await (const line of createInterface({ input: consumer.stdout })) {
    output.push(line);
    if (line === delivery.stop) consumer.kill("SIGKILL");
  }
  expect([output, await ended]).toEqual([output, [null, "SIGKILL"]]);
  return output;
}
