/** Fencing of worker processes that pause with SIGSTOP for longer than their lease. */

import { expect, test } from "vitest";
import { createClient, textOf } from "../../src/index.js";
import { startDev } from "../../src/testing/dev.js";
import { startHttp } from "../listen.js";
import { event } from "./simulation.js";
import { workerProgram } from "./processes.js";

/** Starts an HTTP resource that responds 409 to a fencing token smaller than one it has seen. */
async function startFencedResource() {
  const stock = { fence: 0n, taken: 0, refused: 0 };
  const resource = await startHttp((request, response) => {
    const fence = BigInt(new URL(request.url ?? "", "http://shop").searchParams.get("fence") ?? "0");
    if (fence < stock.fence) stock.refused++;
    else stock.taken++;
    response.statusCode = fence < stock.fence ? 409 : 200;
    if (fence > stock.fence) stock.fence = fence;
    response.end();
  });
  return { ...resource, stock };
}

// A second attempt takes over with a larger fencing token. After resuming, the worker that obeys its abort signal stops. The
// worker that ignores it is rejected by the resource, and its completion is STALE.
test("a worker paused past its lease cannot repeat the effect or overwrite the takeover's result", async () => {
  await using server = await startDev();
  const program = await workerProgram();
  await using resource = await startFencedResource();
  const task = { url: server.url, apiKey: server.apiKey, resource: resource.url };
  const ignoresAbort = program.spawnWorker({ ...task, work: "act", eventIds: ["deaf"] });
  const obeysAbort = program.spawnWorker({ ...task, work: "stop", eventIds: ["listening"] });
  const workers = [ignoresAbort, obeysAbort];
  await Promise.all(workers.map((w) => w.expect("granted")));

  await using client = createClient({ url: server.url, apiKey: server.apiKey });
  const fences = await Promise.all(["deaf", "listening"].map(async (id) => {
    let takeoverFence: bigint | undefined;
    // The claim waits until the paused worker's lease expires.
    const result = await client.do(event(id), async (grant) => {
      if (grant.unprotected) throw new Error("expected a protected grant");
      expect(grant).toMatchObject({ takeover: "LEASE_LAPSED", attempt: 2 });
      takeoverFence = grant.fence;
      if (id === "deaf") expect(
        (await fetch(`${resource.url}?fence=${String(grant.fence)}`, { method: "POST" })).status,
      ).toBe(200);
      return { body: "by the second" };
    }, { waitMs: 20_000 });
    expect(result.decision).toBe("GRANTED");
    return takeoverFence;
  }));

  for (const worker of workers) worker.resume();
  ignoresAbort.writeLine("go on");
  // `applied` reports whether the handler ran to its end.
  await ignoresAbort.expect("the resource says 409", "STALE, applied: true");
  await obeysAbort.expect("LEASE_LOST, applied: false");
  await Promise.all(workers.map((w) => w.expectCleanExit()));
  for (const [n, id] of ["deaf", "listening"].entries()) {
    const record = await client.lookup("stock", id);
    expect(record).toMatchObject({ state: "COMPLETED", attempt: 2, fence: fences[n] });
    expect(textOf(record.stored!)).toBe("by the second");
  }
  expect(resource.stock).toEqual({ fence: fences[0], taken: 1, refused: 1 });
});
