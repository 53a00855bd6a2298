/** A worker process that is stopped past its lease, and its fence. */

import { expect, test } from "vitest";
import { createClient, textOf } from "../../src/index.js";
import { startDev } from "../../src/testing/dev.js";
import { startHttp } from "../listen.js";
import { event } from "./play.js";
import { workerProgram } from "./processes.js";

/** A stock that refuses fences smaller than one it has seen. */
async function openShop() {
  const stock = { fence: 0n, taken: 0, refused: 0 };
  const shop = await startHttp((request, response) => {
    const fence = BigInt(new URL(request.url ?? "", "http://shop").searchParams.get("fence") ?? "0");
    if (fence < stock.fence) stock.refused++;
    else stock.taken++;
    response.statusCode = fence < stock.fence ? 409 : 200;
    if (fence > stock.fence) stock.fence = fence;
    response.end();
  });
  return { ...shop, stock };
}

// Who takes over acts under a larger fence. When the first goes on, whoever listens to the
// signal stops; whoever does not is refused by the resource, and the server says that it is
// too late. There is one effect, and it stays the one that was stored.
test("stopped past the lease", async () => {
  await using server = await startDev();
  const program = await workerProgram();
  await using shop = await openShop();
  const task = { url: server.url, apiKey: server.apiKey, resource: shop.url };
  const deaf = program.hire({ ...task, work: "act", eventIds: ["deaf"] });
  const listening = program.hire({ ...task, work: "stop", eventIds: ["listening"] });
  const workers = [deaf, listening];
  await Promise.all(workers.map((w) => w.expect("granted")));

  await using client = createClient({ url: server.url, apiKey: server.apiKey });
  const fences = await Promise.all(["deaf", "listening"].map(async (id) => {
    let taken: bigint | undefined;
    // It waits until the lease of the first is over.
    const result = await client.do(event(id), async (grant) => {
      if (grant.unprotected) throw new Error("nobody protects it");
      expect(grant).toMatchObject({ takeover: "LEASE_LAPSED", attempt: 2 });
      taken = grant.fence;
      if (id === "deaf") expect((await fetch(`${shop.url}?fence=${String(grant.fence)}`, { method: "POST" })).status).toBe(200);
      return { body: "by the second" };
    }, { waitMs: 20_000 });
    expect(result.decision).toBe("GRANTED");
    return taken;
  }));

  for (const worker of workers) worker.goOn();
  deaf.tell("go on");
  await deaf.expect("the resource says 409", "STALE, applied: true");
  await listening.expect("LEASE_LOST, applied: false");
  await Promise.all(workers.map((w) => w.end()));
  for (const [n, id] of ["deaf", "listening"].entries()) {
    const kept = await client.lookup("stock", id);
    expect(kept).toMatchObject({ state: "COMPLETED", attempt: 2, fence: fences[n] });
    expect(textOf(kept.stored!)).toBe("by the second");
  }
  expect(shop.stock).toEqual({ fence: fences[0], taken: 1, refused: 1 });
});
