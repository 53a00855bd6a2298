/**
 * Caches recently completed events, so that a client can detect their duplicates during an outage.
 *
 * Eviction is first in, first out, because most redeliveries arrive soon after the first delivery. LRU eviction would
 * not help, since the cache is not read until an outage.
 */

import type { Digest, Stored } from "../api/event.js";
import type { Policy } from "../api/policy.js";
import { leaseClock } from "../runtime/clock.js";

/** The largest result body that is cached. A larger completion is cached without its body. */
const bodyMax = 64 << 10;
/** The redelivery window to assume while the policy is not loaded. */
const windowUnknownMs = 24 * 3_600_000;
/** The maximum number of expired entries that one `put` removes. */
const sweptMax = 8;
// V8's memory overhead per object in bytes, excluding contents. `entryBytes` includes the entry's share of the Map's
// table in the worst case, just after the table has grown.
const entryBytes = 380;
const digestBytes = 48;
const bodyBytes = 240;
const metadataBytes = 80;

export function windowOf(policy: Pick<Policy, "windowMs">): number {
  return policy.windowMs > 0 ? policy.windowMs : windowUnknownMs;
}

export interface Completed {
  readonly stored: Stored;
  /** The attempt that completed the event, or empty if it is unknown. */
  readonly attemptId: string;
  /** The consumer's redelivery window, after which the entry expires. */
  readonly windowMs: number;
  /** How long ago it was completed. Default: 0. */
  readonly ageMs?: number;
}

/** NONE is a cache miss. SAME is a duplicate. OTHER means that the ID was completed with different content. */
export type CacheLookup =
  | { readonly found: "NONE" | "OTHER" }
  /** `stored` is a copy that the caller may modify. */
  | { readonly found: "SAME"; readonly stored: Stored; readonly attemptId: string };

interface EntryStrings {
  readonly key: string;
  readonly attemptId: string;
  readonly contentType: string;
  readonly metadata: Readonly<Record<string, string>>;
  /** The event's digests, packed into strings by `packDigests`. */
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
  /** The next newer entry. Eviction uses this list, because finding a Map's first entry means skipping all deleted ones. */
  next: Entry | undefined;
}

/** Keyed by consumer and event ID, as joined by `eventKey`. Entries expire lazily, without timers. */
export class CompletedCache {
  readonly #entries = new Map<string, Entry>();
  #first: Entry | undefined;
  #last: Entry | undefined;
  #bytes = 0;

  readonly #bytesMax: number;
  readonly #clock: () => number;

  /** A `bytesMax` of 0 disables the cache. */
  constructor(bytesMax: number, clock: () => number = leaseClock) {
    this.#bytesMax = bytesMax;
    this.#clock = clock;
  }

  /** Caches a copy of a completion. It keeps an existing entry, because a completed event never changes. */
  put(key: string, digests: readonly Digest[], { stored, attemptId, windowMs, ageMs = 0 }: Completed): void {
    const now = this.#clock();
    const expiresMs = now + windowMs - ageMs;
    if (expiresMs <= now || this.#live(key, now) !== undefined) return; // skips the copying below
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

  find(key: string, digests: readonly Digest[], policy: Pick<Policy, "windowMs" | "acceptNoCommonScheme">): CacheLookup {
    const entry = this.#withinWindow(key, policy);
    if (entry === undefined) return { found: "NONE" };
    if (!digestsMatch(entry.digests, digests, policy.acceptNoCommonScheme)) return { found: "OTHER" };
    return { found: "SAME", stored: copyOf(entry.stored), attemptId: entry.attemptId };
  }

  /** Reports whether `find` would hit, without copying the result. */
  has(key: string, policy: Pick<Policy, "windowMs">): boolean {
    return this.#withinWindow(key, policy) !== undefined;
  }

  /** Checks the entry against the current redelivery window, which may have been unknown or different at `put`. */
  #withinWindow(key: string, policy: Pick<Policy, "windowMs">): Entry | undefined {
    const now = this.#clock();
    const entry = this.#live(key, now);
    return entry !== undefined && now - entry.completedMs < windowOf(policy) ? entry : undefined;
  }

  #live(key: string, now: number): Entry | undefined {
    const entry = this.#entries.get(key);
    return entry !== undefined && now < entry.expiresMs ? entry : undefined;
  }

  /** Removes expired entries from the front. It stops at the first live entry, even if expired ones follow. */
  #sweep(now: number): void {
    for (let n = 0; n < sweptMax && this.#first !== undefined && now >= this.#first.expiresMs; n++) this.#pop();
  }

  /** Appends an entry. An expired one with the same key stays in the list and in `#bytes` until it reaches the front. */
  #push(entry: Entry): void {
    if (this.#last === undefined) this.#first = entry;
    else this.#last.next = entry;
    this.#last = entry;
    this.#entries.set(entry.key, entry);
    this.#bytes += entry.bytes;
  }

  #pop(): void {
    const entry = this.#first;
    if (entry === undefined) return;
    this.#first = entry.next;
    if (this.#first === undefined) this.#last = undefined;
    this.#bytes -= entry.bytes;
    if (this.#entries.get(entry.key) === entry) this.#entries.delete(entry.key);
  }
}

/**
 * Reports whether two digest lists describe the same content. For every hashing scheme that both lists use, the values
 * must be equal. Two empty lists match.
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

/** Flattens digests into alternating schemes and values. */
export function packDigests(digests: readonly Digest[]): string[] {
  return digests.flatMap((d) => [d.scheme, packValue(d)]);
}

/** Encodes a digest as one character per byte, because a short array takes several times the memory of a string. */
function packValue(d: Digest): string {
  return String.fromCharCode(...d.value);
}

/** Copies the strings, because V8 keeps a large string in memory for as long as a slice of it is referenced. */
function detach(strings: EntryStrings): EntryStrings {
  return JSON.parse(JSON.stringify(strings)) as EntryStrings; // a JSON round trip preserves the type
}

const emptyBody = new Uint8Array();

export function copyOf(s: Stored): Stored {
  return {
    ...s,
    body: s.body.length === 0 ? emptyBody : new Uint8Array(s.body),
    metadata: { ...s.metadata },
    completedAt: s.completedAt && new Date(s.completedAt),
  };
}

/** Estimates an entry's memory, at two bytes per character. */
function entrySize(strings: EntryStrings, bodyLength: number): number {
  let chars = strings.key.length + strings.attemptId.length + strings.contentType.length;
  let bytes = entryBytes + (strings.digests.length / 2) * digestBytes;
  for (const text of strings.digests) chars += text.length;
  for (const [name, value] of Object.entries(strings.metadata)) {
    chars += name.length + value.length;
    bytes += metadataBytes;
  }
  if (bodyLength > 0) bytes += bodyBytes + bodyLength;
  return bytes + 2 * chars;
}
