import { createHash } from "node:crypto";
import { advanceSeconds, type setupConsumer } from "./setup.js";

/** The ID of the record that a worker holds while the event runs alone. The Go SDK uses the same ID. */
export const crashMarkerId = (id: string) => `warifu/crash/${createHash("sha256").update(id).digest("hex")}`;

/** Leaves the events as if a worker had died `times` times while it handled them. */
export async function simulateCrashes(env: ReturnType<typeof setupConsumer>, times: number, ids: string[]) {
  for (let n = 0; n < times; n++) {
    for (const id of ids) await env.claimElsewhere(id);
    if (n >= 2) for (const id of ids) await env.claimElsewhere(crashMarkerId(id)); // it ran alone
    await advanceSeconds(31);
  }
}

/** Records that the event's wait as a suspect has ended, and its last try has begun. */
export async function recordLastTry(env: ReturnType<typeof setupConsumer>, id: string, suffix = "") {
  const event = {
    consumer: "orders", id: `${crashMarkerId(id)}/tried${suffix}`, digests: [{ scheme: "length", value: Uint8Array.of(0) }],
  };
  await Promise.all([env.client.do(event, () => undefined), advanceSeconds(1)]);
}

/** The headers of a parked suspect with the given lineage. */
export const parkedSuspectCopy = (root: string) => ({
  headers: { "warifu-reason": "CRASHED", "warifu-identity": `id=a&copy=${root}.1&due=` },
});
