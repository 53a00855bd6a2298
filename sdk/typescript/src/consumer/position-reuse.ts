/**
 * A broker reuses offsets and sequence numbers after its log is truncated or recreated. An event ID made from such a
 * position then names two messages. The first keeps the ID, so that stored IDs stay valid. Every claim of such an ID has
 * an extra digest of the log entry, so a later message at the same position gets MISMATCH. The loop then gives it a
 * qualified ID. sdk/vectors/README.md defines both.
 */

import type { Digest, WarifuEvent } from "../api/event.js";
import { createSha256 } from "../encoding/sha256.js";
import { hex, utf8 } from "../encoding/text.js";
import { deadline } from "../runtime/clock.js";
import { copyHeaders } from "./broker.js";
import { bookkeepingTimeoutMs } from "./crash-marker.js";
import { isRefused } from "./dummy-event.js";
import { type Attempt, isUnavailable } from "./handler.js";
import { digestsMax, type Identified, type Identity, unhex } from "./identity.js";
import type { Job } from "./job.js";
import type { Supervisor } from "./supervisor.js";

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
  // Earlier releases dead-letter a message at a reused position.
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

/** The event that a job claims, which changes if its position turns out to be reused. */
export class Claims {
  qualified: WarifuEvent | undefined;
  #rechecked = false;

  constructor(
    private readonly job: Job,
    public event: WarifuEvent,
  ) {
    const id = eventName(job.identity);
    if (id !== event.id) this.qualified = { ...event, id, digests: event.digests?.filter(isEntryDigest) ?? [] };
  }

  /**
   * Changes the event after a mismatch that a reused position can explain, and returns undefined. Otherwise it returns the
   * attempt's outcome.
   */
  async afterMismatch(mismatch: Attempt, { reuseCertain, record }: Supervisor): Promise<Attempt | undefined> {
    if (this.qualified === undefined) return mismatch;
    try {
      if (record !== undefined && (reuseCertain === true || this.#rechecked)) await this.#agreeOnEntry(this.qualified, record);
    } catch (error) {
      if (!isRefused(error)) return { outcome: "UNDECIDED", error };
    }
    this.#requalify(this.qualified, reuseCertain === true);
    return undefined;
  }

  /**
   * Gives a message one qualified ID in the source and in a replay, where a dead letter of an earlier release has no stamp.
   * Whichever comes first records its digest in a dummy event.
   */
  async #agreeOnEntry(qualified: WarifuEvent, record: NonNullable<Supervisor["record"]>): Promise<void> {
    const { identity: { id }, message, loop } = this.job;
    const unstamped = entryDigest(id, "", message.body);
    const [name, own] = [hex(unstamped.value), qualified.digests?.[0] ?? unstamped];
    const limit = deadline(bookkeepingTimeoutMs, loop.abort.signal);
    const first = await record(`warifu/reuse/${name}`, own.value, limit.signal, [unstamped]).finally(limit.clear);
    if (first?.length !== own.value.length || ![hex(own.value), hex(first)].includes(name)) return;
    const digests = [{ scheme: entryScheme, value: first }];
    this.qualified = { ...qualified, id: eventName({ id, content: { digests, time: "" } }), digests };
  }

  /**
   * Unless the reuse is certain, one more claim rules out the other cause of a mismatch: the entry's own record has other
   * content digests, or is from a release and has none.
   */
  #requalify(qualified: WarifuEvent, certain: boolean): void {
    const { job, event } = this;
    const { id, digests = [] } = qualified;
    if (!certain && !this.#rechecked) {
      this.#rechecked = true;
      this.event = { ...event, digests: event.digests?.length === 1 ? [] : digests };
      return;
    }
    [this.event, this.qualified] = [qualified, undefined];
    job.identity = { ...job.identity, id, content: { digests, time: job.identity.content?.time ?? "" } };
  }
}
