/**
 * Remembers which events were completed a short while ago, so that a client that can ask
 * nobody still catches the duplicates that it saw itself.
 *
 * It remembers the newest that fit, in the order in which they came: a redelivery comes
 * soon or never. Caches that keep what is read often do not fit, since nothing is read
 * here until there is an outage.
 */

import { leaseClock } from "../runtime/clock.js";
import type { Digest, Stored } from "../api/event.js";
import type { Policy } from "../api/policy.js";

/** The longest body that is remembered; of a longer one only the fact is. */
const bodyMax = 64 << 10;
/** Stands in for the redelivery window where none was learned. */
const windowUnknownMs = 24 * 3_600_000;
/** How many expired entries one `put` takes out at most. */
const sweptMax = 8;
// What things cost beyond their texts, in bytes as V8 needs them: an entry, with its part
// of a map that just grew; a digest; a body; an entry of the metadata.
const entryBytes = 380;
const digestBytes = 48;
const bodyBytes = 240;
const metadataBytes = 80;

/** How long an event of this policy's consumer can come again. */
export function windowOf(policy: Pick<Policy, "windowMs">): number {
  return policy.windowMs > 0 ? policy.windowMs : windowUnknownMs;
}

/** One completion, as it is given to be remembered. */
export interface Completed {
  readonly stored: Stored;
  /** The attempt that completed; empty where that is not known. */
  readonly attemptId: string;
  /** As of `windowOf`. */
  readonly windowMs: number;
  /** How long ago it was completed. Default: 0. */
  readonly ageMs?: number;
}

/** What is known of an event: nothing, that it was completed, or that its ID was, with other content. */
export type CacheLookup =
  | { readonly found: "NONE" | "OTHER" }
  /** `stored` is a copy, the caller's own. */
  | { readonly found: "SAME"; readonly stored: Stored; readonly attemptId: string };

/** The texts of a completion, which are copied. */
interface EntryStrings {
  readonly key: string;
  readonly attemptId: string;
  readonly contentType: string;
  readonly metadata: Readonly<Record<string, string>>;
  /** Schemes and values by turns; a value has a character for each byte. */
  readonly digests: readonly string[];
}

interface Entry {
  readonly key: string;
  readonly attemptId: string;
  readonly digests: readonly string[];
  readonly stored: Stored;
  readonly completedMs: number;
  readonly expiresMs: number;
  readonly bytes: number;
  /** The one that came next: a Map would pass over all that were deleted to find its first. */
  next: Entry | undefined;
}

/** The events that were completed lately, by the keys of `keyOf`. It starts no timers. */
export class CompletedCache {
  readonly #entries = new Map<string, Entry>();
  #first: Entry | undefined;
  #last: Entry | undefined;
  #bytes = 0;

  readonly #bytesMax: number;
  readonly #clock: () => number;

  /** Remembers `bytesMax` bytes at most; 0 remembers nothing. */
  constructor(
    bytesMax: number,
    clock: () => number = leaseClock,
  ) {
    this.#bytesMax = bytesMax;
    this.#clock = clock;
  }

  /**
   * Remembers a completion, and copies it. What is remembered stays as it is, since a
   * completed event never changes.
   */
  put(key: string, digests: readonly Digest[], { stored, attemptId, windowMs, ageMs = 0 }: Completed): void {
    const now = this.#clock();
    const expiresMs = now + windowMs - ageMs;
    if (expiresMs <= now || this.#live(key, now) !== undefined) return; // what follows copies all of it
    const { contentType, metadata } = stored;
    const strings = { key, attemptId, contentType, metadata, digests: packDigests(digests) };
    const fits = stored.body.length <= bodyMax;
    const body = fits ? stored.body : emptyBody;
    const bytes = entrySize(strings, body.length);
    if (bytes > this.#bytesMax) return;
    this.#sweep(now);
    while (this.#bytes + bytes > this.#bytesMax) this.#pop();
    const detached = detach(strings);
    const omitted = fits ? stored.omitted : "BATCH_BUDGET";
    this.#push({
      key: detached.key,
      attemptId: detached.attemptId,
      digests: detached.digests,
      stored: copyOf({ ...stored, contentType: detached.contentType, metadata: detached.metadata, body, omitted }),
      completedMs: now - ageMs,
      expiresMs,
      bytes,
      next: undefined,
    });
  }

  /** What is known of an event with content of these digests. */
  find(key: string, digests: readonly Digest[], policy: Pick<Policy, "windowMs" | "acceptNoCommonScheme">): CacheLookup {
    const e = this.#withinWindow(key, policy);
    if (e === undefined) return { found: "NONE" };
    if (!digestsMatch(e.digests, digests, policy.acceptNoCommonScheme)) return { found: "OTHER" };
    return { found: "SAME", stored: copyOf(e.stored), attemptId: e.attemptId };
  }

  /** Whether `find` finds anything, for less. */
  has(key: string, policy: Pick<Policy, "windowMs">): boolean {
    return this.#withinWindow(key, policy) !== undefined;
  }

  /** It may have been put when the window was not known, or another one. */
  #withinWindow(key: string, policy: Pick<Policy, "windowMs">): Entry | undefined {
    const now = this.#clock();
    const e = this.#live(key, now);
    return e !== undefined && now - e.completedMs < windowOf(policy) ? e : undefined;
  }

  #live(key: string, now: number): Entry | undefined {
    const e = this.#entries.get(key);
    return e !== undefined && now < e.expiresMs ? e : undefined;
  }

  /**
   * Takes out what is expired from the front. What is behind an entry that lives longer
   * waits for that, or for its room to be needed.
   */
  #sweep(now: number): void {
    for (let n = 0; n < sweptMax && this.#first !== undefined && now >= this.#first.expiresMs; n++) this.#pop();
  }

  /**
   * Adds an entry at the end. One of the same key that is expired stays in its place, and
   * counts, until its turn comes.
   */
  #push(e: Entry): void {
    if (this.#last === undefined) this.#first = e;
    else this.#last.next = e;
    this.#last = e;
    this.#entries.set(e.key, e);
    this.#bytes += e.bytes;
  }

  /** Takes out the entry at the front. */
  #pop(): void {
    const e = this.#first;
    if (e === undefined) return;
    this.#first = e.next;
    if (this.#first === undefined) this.#last = undefined;
    this.#bytes -= e.bytes;
    if (this.#entries.get(e.key) === e) this.#entries.delete(e.key);
  }
}

/**
 * Whether digests are of the same content: a difference in a common scheme is one,
 * whatever others say, and where neither side has any there is none.
 */
export function digestsMatch(packed: readonly string[], given: readonly Digest[], acceptNoCommonScheme: boolean): boolean {
  if (packed.length === 0 && given.length === 0) return true;
  let common = false;
  for (const d of given) {
    for (let i = 0; i < packed.length; i += 2) {
      if (packed[i] !== d.scheme) continue;
      if (packed[i + 1] !== packValue(d)) return false;
      common = true;
    }
  }
  return common || acceptNoCommonScheme;
}

/** Digests in the form that `agree` takes first. */
export function packDigests(digests: readonly Digest[]): string[] {
  return digests.flatMap((d) => [d.scheme, packValue(d)]);
}

/** A short array takes several times the memory of a text. */
function packValue(d: Digest): string {
  return String.fromCharCode(...d.value);
}

/** Copies texts: they are small, and what they are cut from may be large, and would stay in memory for them. */
function detach(strings: EntryStrings): EntryStrings {
  return JSON.parse(JSON.stringify(strings)) as EntryStrings; // the same texts
}

const emptyBody = new Uint8Array();

/** Shares nothing with `s` that can change. */
export function copyOf(s: Stored): Stored {
  return {
    ...s,
    body: s.body.length === 0 ? emptyBody : new Uint8Array(s.body),
    metadata: { ...s.metadata },
    completedAt: s.completedAt && new Date(s.completedAt),
  };
}

/** Texts count as if their characters took two bytes each. */
function entrySize(t: EntryStrings, bodyLength: number): number {
  let chars = t.key.length + t.attemptId.length + t.contentType.length;
  let bytes = entryBytes + (t.digests.length / 2) * digestBytes;
  for (const text of t.digests) chars += text.length;
  for (const [name, value] of Object.entries(t.metadata)) {
    chars += name.length + value.length;
    bytes += metadataBytes;
  }
  if (bodyLength > 0) bytes += bodyBytes + bodyLength;
  return bytes + 2 * chars;
}
