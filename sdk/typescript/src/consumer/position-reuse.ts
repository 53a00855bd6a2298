/**
 * A broker reuses offsets and sequence numbers after its log is truncated or recreated. An event ID made from such a
 * position then names two messages. The first keeps the ID, so that stored IDs stay valid. Every claim of such an ID has
 * an extra digest of the log entry, so a later message at the same position gets MISMATCH. The loop then gives it a
 * qualified ID. sdk/vectors/README.md defines both.
 */

import type { Digest, WarifuEvent } from "../api/event.js";
import { createSha256 } from "../encoding/sha256.js";
import { hex, utf8 } from "../encoding/text.js";
import { inTime, isRefused, type RecordStore } from "./bookkeeping.js";
import { reuseRecordId } from "./bookkeeping-names.js";
import { copyHeaders } from "./broker.js";
import { claimWindowMs } from "./check-settings.js";
import { type Attempt, isUnavailable } from "./handler.js";
import { digestsMax, eventOf, type Identified, type Identity, unhex } from "./identity.js";
import type { Job } from "./job.js";
import { recheckOf } from "./observed.js";

const entryScheme = "warifu-entry/1";
/** Keeps a qualified ID within 512 bytes. */
const qualifiedPrefixMax = 479;

function entryDigest(id: string, stamp: string, body: Uint8Array): Digest {
  const hash = createSha256();
  hash.update(utf8(`${id}\0${stamp}\0`));
  hash.update(body);
  return { scheme: entryScheme, value: unhex(hash.end()).slice(0, 16) };
}

const isEntryDigest = ({ scheme }: Digest): boolean => scheme === entryScheme;

/** The event ID, qualified if it has an entry digest, so that no other message shares it. */
export function eventName({ id, content }: Identity): string {
  const entry = content?.digests.find(isEntryDigest);
  const suffix = entry && `@${hex(entry.value)}`;
  if (suffix === undefined || id.endsWith(suffix)) return id;
  return utf8(id).length > qualifiedPrefixMax ? suffix : id + suffix;
}

/** Adds the entry's digest if the event ID depends on the position. */
export async function withEntryDigest(job: Job, identity: Identified): Promise<Identified> {
  const [{ loop, message, from, delivery: { entry } }, { id, content }] = [job, identity];
  if (entry === undefined || content === undefined) return identity;
  // A stored dead letter may be at a reused position.
  const isReplay = from === "deadLetter" && job.header(copyHeaders.reason) === "MISMATCH";
  if (from !== "source" && !isReplay) return identity;
  if (content.digests.length > digestsMax || content.digests.some(isEntryDigest)) return identity;
  try {
    const own = isReplay ? await loop.settings.id(message) : id;
    if ((await loop.settings.id({ ...message, raw: entry.moved() })) === own) return identity;
  } catch (cause) {
    return isUnavailable(cause) ? { id, cause } : identity;
  }
  // In a replay, the original's stamp is unknown, and the copy's changes when it is put back.
  const digest = entryDigest(id, isReplay ? "" : entry.stamp(), message.body);
  // The entry's digest covers the body too, so it can replace the last one that fits.
  return { ...identity, content: { ...content, digests: [...content.digests.slice(0, digestsMax - 1), digest] } };
}

/** Returns the event to claim, and the one that replaces it if its position turns out to be reused. */
export function eventsOf({ loop, identity, rechecked }: Job): { event: WarifuEvent; qualified?: WarifuEvent } {
  const event = eventOf(loop.settings, identity, claimWindowMs(loop.broker));
  if (event === undefined) throw new Error("the message has no identity");
  const id = eventName(identity);
  if (id === event.id) return { event };
  const qualified = { ...event, id, digests: event.digests?.filter(isEntryDigest) ?? [] };
  return { event: rechecked ? recheckOf(event, qualified) : event, qualified };
}

/**
 * Changes the job's event after a mismatch that a reused position can explain. Returns an outcome only if it could not.
 *
 * A message gets one qualified ID in the source and in a replay, where a stored dead letter may have no stamp.
 * Whichever comes first records its digest in a bookkeeping event.
 */
export async function requalify(
  job: Job,
  event: WarifuEvent,
  store: RecordStore | undefined,
  certain: boolean,
): Promise<Attempt | undefined> {
  if (!certain && !job.rechecked) {
    job.rechecked = true;
    return undefined;
  }
  const { identity, message, loop } = job;
  const unstamped = entryDigest(identity.id, "", message.body);
  const own = identity.content?.digests.find(isEntryDigest) ?? unstamped;
  const record = { ...event, id: reuseRecordId(unstamped.value), digests: [unstamped] };
  let first: Uint8Array = own.value;
  try {
    first = (await inTime(loop.abort.signal, async (signal) => store?.(record, { body: own.value }, signal)))?.body ?? first;
  } catch (error) {
    if (!isRefused(error)) return { outcome: "UNDECIDED", error };
  }
  const agrees = first.length === own.value.length && [hex(own.value), hex(first)].includes(hex(unstamped.value));
  const content = { digests: [agrees ? { ...own, value: first } : own], time: identity.content?.time ?? "" };
  job.identity = { ...identity, id: eventName({ id: identity.id, content }), content };
  return undefined;
}
