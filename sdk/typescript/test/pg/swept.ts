import { expect, test } from "vitest";
import { waitUntil } from "../time.js";
import { deliver, hour, inbox } from "./shop.js";
import type { OpenShop } from "./shop.js";

export function sweepTests(open: OpenShop): void {
  test("within retention and the hour after it nothing goes, later at most the limit does", async () => {
    const shop = await open();
    const minute = 60_000;
    const gone = inbox({ retentionMs: 23 * hour - minute });
    const kept = inbox({ retentionMs: 23 * hour + minute });
    const one = async (box = gone, id = "E1"): Promise<string> => (await deliver(shop.pool, id, -1, "item", box)).decision;
    for (const id of ["E1", "E2", "E3"]) expect(await one(gone, id)).toBe("GRANTED");
    expect(await one(kept, "E4")).toBe("GRANTED");
    expect(await gone.sweep(shop.pool, 10)).toBe(0);
    await shop.age(); // E1-E3 have been expired for 61 minutes, E4 for 59
    expect(await one()).toBe("DUPLICATE");
    expect([await gone.sweep(shop.pool, 2), await gone.sweep(shop.pool, 2), await gone.sweep(shop.pool, 2)]).toEqual([2, 1, 0]);
    expect([await one(kept, "E4"), await one()]).toEqual(["DUPLICATE", "GRANTED"]);
    await shop.want(95, 2);
    for (const limit of [0, -1, 1.5, 10_001]) {
      await expect(gone.sweep(shop.pool, limit)).rejects.toMatchObject({ kind: "INVALID", field: "limit" });
    }
  });

  test("runSweeper sweeps at once, and ends with its signal", async () => {
    const shop = await open();
    await deliver(shop.pool, "E1", -1);
    await shop.age();
    const stop = new AbortController();
    const running = inbox().runSweeper(shop.pool, { signal: stop.signal });
    await waitUntil(async () => (await shop.state())[1] === 0);
    stop.abort();
    await running;
  });
}
