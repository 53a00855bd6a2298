/**
 * Finished work that the server has not acknowledged. It is delivered in the background,
 * ahead of a redelivery, and on `close`. The server accepts a late completion until the
 * next grant. A second instance delivers failed releases, whose entries have an empty completion.
 */

import { leaseClock, sleep } from "../runtime/clock.js";
import type { Core } from "../retry/call-runner.js";
import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { Failure, type Try } from "../transport/errors.js";
import { keyOf } from "../encoding/map-key.js";
import type { Draft } from "../transport/request.js";
import { encode, sizeOfTexts } from "../transport/request.js";
import type { Scope } from "../runtime/call-scope.js";
import { scopeOf } from "../runtime/call-scope.js";

const ageMaxMs = 24 * 3_600_000;
/** Above half of it, completions are retained without their bodies. */
const bytesMax = 64 << 20;
const entryBytes = 512;
/** Short, because another client can take an event over as soon as the server is back. As much again is jitter. */
const pauseMs = 500;
const pauseMaxMs = 8000;
/** Bounds the completions of one round. During an outage a round has one. */
const batchMax = 256;
/** Smaller, because each release is a request of its own. */
const releaseBatchMax = 16;

interface Entry {
  readonly grant: ProtectedGrant;
  readonly draft: Draft;
  readonly expiresMs: number;
  /** 0 while `do` itself is still sending the completion. */
  readonly bytes: number;
}

type Send = (scope: Scope, grant: ProtectedGrant, draft: Draft) => Promise<Try<object | undefined>>;

/** Resending is pointless after this failure. An authorization error is not conclusive: an operator can correct it. */
export function conclusive(f: Failure): boolean {
  return f.kind === "STALE" || f.kind === "RESULT_CONFLICT" || f.kind === "INVALID";
}

/** At most one completion for each key: that of the latest grant. */
export class Pending {
  readonly #entries = new Map<string, Entry>();
  #bytes = 0;
  #resending = false;

  readonly #core: Core;
  readonly #send: Send;
  readonly #releasing: boolean;

  constructor(core: Core, send: Send, releasing = false) {
    this.#releasing = releasing;
    this.#core = core;
    this.#send = send;
  }

  find(event: WarifuEvent): Entry | undefined {
    return this.#entries.size === 0 ? undefined : this.#entries.get(keyOf(event.consumer, event.id));
  }

  /** Adds a completion that `do` is about to send; `do` ends with `remove` or `keep`. */
  track(grant: ProtectedGrant, draft: Draft): void {
    this.#put({ grant, draft, expiresMs: Infinity, bytes: 0 });
  }

  /** Removes the entry for the grant's key and returns true, unless that entry belongs to a later grant. */
  remove(grant: ProtectedGrant): boolean {
    const key = keyOf(grant.consumer, grant.eventId);
    const old = this.#entries.get(key);
    if (old !== undefined && old.grant.fence > grant.fence) return false;
    this.#bytes -= old?.bytes ?? 0;
    this.#entries.delete(key);
    return true;
  }

  /** Hands a completion to the background loop. */
  async keep(grant: ProtectedGrant, whole: Draft): Promise<void> {
    const shrink = whole.message.result.length > 0 && this.#bytes + whole.bytes > bytesMax / 2;
    const sent = shrink ? await encode(whole.stored, true) : whole;
    const draft = { ...sent, stored: { ...sent.stored, body: sent.message.result } }; // frees an omitted body
    const bytes = entryBytes + sizeOfTexts(grant.consumer, grant.eventId) + draft.bytes;
    if (this.#bytes + bytes > bytesMax) {
      this.#drop(grant, "too many are pending");
      return;
    }
    this.#put({ grant, draft, expiresMs: leaseClock() + ageMaxMs, bytes });
    if (this.#resending) return;
    this.#resending = true;
    const { signal } = this.#core.life;
    this.#core.background(sleep(pauseMs, signal, true).then(() => this.#resend(scopeOf({ signal }), false)));
  }

  /** Decides a claim without granting an event whose completion is pending. A `known` claim must not fail open. */
  async claim(scope: Scope, event: WarifuEvent, decide: (known: boolean) => Promise<Try<Claim>>): Promise<Try<Claim>> {
    let entry = this.find(event);
    if (entry === undefined || (entry.bytes === 0 && leaseClock() < entry.grant.leaseUntilMs)) {
      const answer = await decide(false);
      entry = this.#takenOver(event, answer);
      if (entry === undefined) return answer;
      await this.keep(entry.grant, entry.draft);
    }
    const f = this.#core.admit() ?? (await this.#deliver(scope, entry));
    if (f?.kind === "UNAVAILABLE") f.onUnavailable = "FAIL_CLOSED";
    return f ?? decide(true);
  }

  /** If the lease expired while the claim was in flight, only the new grant can record the finished work. */
  #takenOver(event: WarifuEvent, answer: Try<Claim>): Entry | undefined {
    if (answer instanceof Failure || answer.decision !== "GRANTED" || answer.grant.recorded) return undefined;
    const { grant } = answer;
    const entry = this.find(event);
    return entry && (grant.takeover !== "NONE" || grant.fence === entry.grant.fence) ? { ...entry, grant } : undefined;
  }

  /** Resends for at most `closeTimeoutMs` and reports what remains. */
  async close(): Promise<Failure | undefined> {
    if (this.#entries.size === 0) return undefined;
    const scope = scopeOf({ timeoutMs: this.#core.config.closeTimeoutMs });
    const cause = await this.#resend(scope, true);
    scope.close();
    if (cause === undefined) return undefined;
    const f = new Failure("complete", cause.kind);
    f.reason = "NOT_RECORDED";
    f.detail = `${String(this.#entries.size)} completions are not recorded; their events may run again`;
    f.cause = cause.error();
    this.#entries.clear();
    return f;
  }

  /** Delivers until nothing is left or the scope ends. When closing, it does not wait for an operator to correct a rejection. */
  async #resend(scope: Scope, closing: boolean): Promise<Failure | undefined> {
    const [first, most] = this.#releasing ? [1, releaseBatchMax] : [batchMax, batchMax];
    for (let n = first; this.#bytes > 0; ) {
      const failures = await Promise.all(this.#next(n).map((entry) => this.#deliver(scope, entry)));
      const [f] = failures;
      n = most;
      if (f === undefined || failures.includes(undefined)) continue;
      if (f.unasked || f.kind === "OVERLOADED") n = 1;
      const ms = f.open ? Math.min(Math.max(f.retryAfterMs, pauseMs), pauseMaxMs) : pauseMaxMs;
      if ((closing && !f.open) || !(await sleep(ms + Math.random() * pauseMs, scope.signal, !closing))) return f;
    }
    this.#resending = false;
    return undefined;
  }

  /** Up to n retained entries. They move to the back, so one that keeps failing does not block the others. */
  #next(n: number): Entry[] {
    const some: Entry[] = [];
    for (const entry of this.#entries.values()) {
      if (entry.bytes > 0 && some.push(entry) === n) break;
    }
    for (const entry of some) this.#put(entry);
    return some;
  }

  /** Returns a failure if the completion is still pending. */
  async #deliver(scope: Scope, { grant, draft, expiresMs }: Entry): Promise<Failure | undefined> {
    if (leaseClock() >= expiresMs) {
      this.#drop(grant, "it was pending too long");
      return undefined;
    }
    const result = await this.#send(scope, grant, draft);
    if (!(result instanceof Failure)) this.remove(grant);
    else if (conclusive(result)) this.#drop(grant, result.error());
    else return result;
    return undefined;
  }

  #put(entry: Entry): void {
    if (!this.remove(entry.grant)) return;
    this.#entries.set(keyOf(entry.grant.consumer, entry.grant.eventId), entry);
    this.#bytes += entry.bytes;
  }

  #drop(grant: ProtectedGrant, error: unknown): void {
    this.remove(grant);
    const message = this.#releasing ? "warifu: cannot release a grant" : "warifu: a completion was not recorded; its event may run twice";
    this.#core.config.logger.warn(message, { consumer: grant.consumer, error });
  }
}
