/**
 * A broker reuses offsets and sequence numbers after its log is truncated or recreated. An event ID made from such a
 * position then names two messages. The first keeps the ID, so that stored IDs stay valid. Every claim of such an ID has
 * an extra digest of the log entry, so a later message at the same position gets MISMATCH. The loop then gives it a
 * qualified ID. sdk/vectors/README.md defines both.
 */

import type { Digest, WarifuEvent } from "../api/event.js";
import { createSha256 } from "../encoding/sha256.js";
import { hex, utf8 } from "../encoding/text.js";
import type { LogEntry } from "./broker.js";
import { isUnavailable } from "./handler.js";
import { digestsMax, type Identified, unhex } from "./identity.js";
import type { Job } from "./job.js";
import { emptySchedule } from "./retry-schedule.js";
import { restoreSchedule } from "./scheduled-wait.js";

const entryScheme = "warifu-entry/1";
/** Keeps a qualified ID within 512 bytes. */
const qualifiedPrefixMax = 479;

function entryDigest(id: string, stamp: string, body: Uint8Array): Digest {
  const hash = createSha256();
  hash.update(utf8(`${id}\0${stamp}\0`));
  hash.update(body);
  return { scheme: entryScheme, value: unhex(hash.end()).slice(0, 16) };
}

/** Returns undefined if the event needs no qualified ID, or has it. */
function qualify(event: WarifuEvent): WarifuEvent | undefined {
  const entry = event.digests?.find(({ scheme }) => scheme === entryScheme);
  if (entry === undefined) return undefined;
  const suffix = `@${hex(entry.value)}`;
  if (event.id.endsWith(suffix)) return undefined;
  return { ...event, id: utf8(event.id).length > qualifiedPrefixMax ? suffix : event.id + suffix, digests: [entry] };
}

/** Adds the entry's digest if the event ID depends on the position. */
export async function withEntryDigest({ loop, message }: Job, entry: LogEntry, identity: Identified): Promise<Identified> {
  const { id, content } = identity;
  if (content === undefined || content.digests.length >= digestsMax) return identity;
  try {
    if ((await loop.settings.id({ ...message, raw: entry.moved() })) === id) return identity;
  } catch (cause) {
    return isUnavailable(cause) ? { id, cause } : identity;
  }
  return { id, content: { ...content, digests: [...content.digests, entryDigest(id, entry.stamp(), message.body)] } };
}

/** The event that a job claims, which changes if its position turns out to be reused. */
export class Claims {
  qualified: WarifuEvent | undefined;
  #rechecked = false;

  constructor(
    private readonly job: Job,
    public event: WarifuEvent,
  ) {
    this.qualified = qualify(event);
  }

  /**
   * Changes the event after a mismatch that a reused position can explain, and reports whether it did. Unless the reuse is
   * certain, one more claim rules out the other cause: the entry's own record has other content digests, or is from a
   * release and has none.
   */
  requalify(certain: boolean): boolean {
    const { job, event, qualified } = this;
    if (qualified === undefined) return false;
    const { id, digests = [] } = qualified;
    if (!certain && !this.#rechecked) {
      this.#rechecked = true;
      this.event = { ...event, digests: event.digests?.length === 1 ? [] : digests };
      return true;
    }
    [this.event, this.qualified] = [qualified, undefined];
    job.identity = { ...job.identity, id, content: { digests, time: job.identity.content?.time ?? "" } };
    job.schedule = emptySchedule;
    restoreSchedule(job);
    return true;
  }
}
