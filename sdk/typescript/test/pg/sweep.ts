import { expect, test } from "vitest";
import { waitUntil } from "../time.js";
import { deliver, hour, newInbox } from "./shop.js";
import type { OpenShop } from "./shop.js";

export function sweepTests(open: OpenShop): void {
  test("sweep deletes only records that expired over an hour ago, up to its limit", async () => {
    const shop = await open();
    const minute = 60_000;
    const shorterRetention = newInbox({ retentionMs: 23 * hour - minute });
    const longerRetention = newInbox({ retentionMs: 23 * hour + minute });
    const deliverTo = async (testInbox = shorterRetention, id = "E1"): Promise<string> =>
      (await deliver(shop.pool, id, -1, "item", testInbox)).decision;
    for (const id of ["E1", "E2", "E3"]) expect(await deliverTo(shorterRetention, id)).toBe("GRANTED");
    expect(await deliverTo(longerRetention, "E4")).toBe("GRANTED");
    expect(await shorterRetention.sweep(shop.pool, 10)).toBe(0);
    await shop.ageRecordsByADay(); // E1-E3 have been expired for 61 minutes, E4 for 59
    expect(await deliverTo()).toBe("DUPLICATE");
    expect([
      await shorterRetention.sweep(shop.pool, 2), await shorterRetention.sweep(shop.pool, 2),
      await shorterRetention.sweep(shop.pool, 2),
    ]).toEqual([2, 1, 0]);
    expect([await deliverTo(longerRetention, "E4"), await deliverTo()]).toEqual(["DUPLICATE", "GRANTED"]);
    // Five granted deliveries took one each from the stock of 100. The records of E4 and the new E1 remain.
    await shop.expectQuantityAndRecords(95, 2);
    for (const limit of [0, -1, 1.5, 10_001]) {
      await expect(shorterRetention.sweep(shop.pool, limit)).rejects.toMatchObject({ kind: "INVALID", field: "limit" });
    }
  });

  test("runSweeper sweeps immediately, and stops when its signal aborts", async () => {
    const shop = await open();
    await deliver(shop.pool, "E1", -1);
    await shop.ageRecordsByADay();
    const stop = new AbortController();
    const running = newInbox().runSweeper(shop.pool, { signal: stop.signal });
    await waitUntil(async () => (await shop.state())[1] === 0); // the number of records
    stop.abort();
    await running;
  });
}
