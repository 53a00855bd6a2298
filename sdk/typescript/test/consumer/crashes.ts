import { createHash } from "node:crypto";
import { elapse, type rig } from "./rig.js";

/** The Go SDK uses the same ID. */
export const marker = (id: string) => `warifu/crash/${createHash("sha256").update(id).digest("hex")}`;

/** Leaves the events as a worker does that dies while it handles them. */
export async function crash(r: ReturnType<typeof rig>, times: number, ids: string[]) {
  for (let n = 0; n < times; n++) {
    for (const id of ids) await r.claimElsewhere(id);
    if (n >= 2) for (const id of ids) await r.claimElsewhere(marker(id)); // it ran alone
    await elapse(31);
  }
}

/** Records that the event's wait as a suspect has ended, and its last try has begun. */
export async function recordLastTry(r: ReturnType<typeof rig>, id: string, suffix = "") {
  const event = { consumer: "orders", id: `${marker(id)}/tried${suffix}`, digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  await Promise.all([r.client.do(event, () => undefined), elapse(1)]);
}

/** The headers of a parked suspect with the given lineage. */
export const suspectCopy = (root: string) => ({
  headers: { "warifu-reason": "CRASHED", "warifu-identity": `id=a&copy=${root}.1&due=` },
});
