/**
 * Attempts that had no effect but may hold a lease: claims with an unknown outcome, and grants whose release failed.
 * The client generated their IDs and runs nothing more under them, so releasing them is always safe.
 */

import type { Asker } from "../retry/claim-calls.js";
import type { Core } from "../retry/call-runner.js";
import type { Claim, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { Failure, type Try } from "../transport/errors.js";
import { keyOf } from "../encoding/map-key.js";
import type { Attempt } from "../transport/request.js";
import { Pending } from "./pending-completions.js";
import type { Scope } from "../runtime/call-scope.js";
import { storable } from "../do/sanitize-completion.js";
import type { Transitions } from "../retry/lifecycle-calls.js";

const eventsMax = 10_000;
const attemptsMax = 8;
/** The server grants no longer key. */
const keyLengthMax = 1024;

/** The attempt ID of an unanswered claim, or a grant. */
type Entry = string | ProtectedGrant;
type Decide = (attempt: Attempt) => Promise<Try<Claim>>;
type Release = (scope: Scope, grant: ProtectedGrant) => Promise<Failure | undefined>;

/** Remembers abandoned attempts and releases those that block a later claim. */
export class Abandoned {
  readonly #events = new Map<string, readonly Entry[]>();

  readonly #core: Core;
  readonly #asker: Asker;
  readonly #transitions: Transitions;
  readonly #release: Release;
  readonly #releases: Pending;

  constructor(core: Core, asker: Asker, transitions: Transitions, release: Release) {
    this.#core = core;
    this.#asker = asker;
    this.#transitions = transitions;
    this.#release = release;
    this.#releases = new Pending(core, release, true);
  }

  /** Takes over a grant whose release failed. */
  async resend(grant: ProtectedGrant): Promise<void> {
    this.add(keyOf(grant.consumer, grant.eventId), grant);
    await this.#releases.keep(grant, (await storable({})).draft);
  }

  /** Resends failed releases for the last time. Losing one repeats no effect, so it is only logged. */
  async close(): Promise<void> {
    const f = await this.#releases.close();
    if (f !== undefined) this.#core.config.logger.warn("warifu: cannot release a grant", { error: f.cause });
  }

  /** Keeps an event's earliest attempts and its latest. A full table evicts its oldest event. */
  add(key: string, entry: Entry): void {
    if (key.length > keyLengthMax) return;
    this.#events.set(key, [...(this.#events.get(key) ?? []).slice(0, attemptsMax - 1), entry]);
    const [oldest = key] = this.#events.keys();
    if (this.#events.size > eventsMax) this.#events.delete(oldest);
  }

  has(event: WarifuEvent): boolean {
    return this.#events.size > 0 && this.#events.has(keyOf(event.consumer, event.id));
  }

  /** Releases only after the server has reported the event as held, so an outage sees no additional requests. */
  async claim(scope: Scope, event: WarifuEvent, attempt: Attempt, decide: Decide): Promise<Try<Claim>> {
    const key = keyOf(event.consumer, event.id);
    const entries = this.#events.get(key) ?? [];
    const answer = await decide({ ...attempt, waitMs: undefined }); // an abandoned attempt never finishes
    if (answer instanceof Failure || answer.local) return answer;
    if (["GRANTED", "DUPLICATE"].includes(answer.decision)) this.#remove(key, entries);
    if (!["IN_PROGRESS", "IN_DOUBT"].includes(answer.decision)) return answer;
    for (const entry of entries) {
      const f = await (typeof entry === "string" ? this.#withdraw(scope, event, { ...attempt, attemptId: entry }, answer) : this.#release(scope, entry));
      if (f !== undefined && f.kind !== "STALE" && f.kind !== "ATTEMPT_ENDED") {
        this.#core.config.logger.warn("warifu: cannot release a grant", { consumer: event.consumer, error: f.error() });
        break;
      }
      this.#remove(key, [entry]);
    }
    return decide({ ...attempt, closed: true });
  }

  /**
   * Releases the attempt if it holds the event. Repeating its claim reveals the fencing token of a live lease. After
   * that only `lookup` does, which needs the read scope.
   */
  async #withdraw(scope: Scope, event: WarifuEvent, attempt: Attempt, held: Claim): Promise<Failure | undefined> {
    const answer = held.decision === "IN_DOUBT" ? held : await this.#asker.ask(scope, event, { ...attempt, waitMs: undefined, closed: true }, undefined);
    if (answer instanceof Failure) return answer;
    if (answer.decision !== "GRANTED" && answer.decision !== "IN_DOUBT") return undefined;
    const holder = answer.decision === "GRANTED" ? answer.grant : await this.#transitions.lookup(scope, event.consumer, event.id);
    if (holder instanceof Failure) return holder;
    // Releasing a takeover would hide from the next handler that an earlier one may have run.
    if (holder.attemptId !== attempt.attemptId || holder.takeover === "LEASE_LAPSED") return undefined;
    const { consumer, id: eventId } = event;
    return this.#release(scope, { ...holder, consumer, eventId, leaseUntilMs: 0, recorded: false, unprotected: false });
  }

  #remove(key: string, entries: readonly Entry[]): void {
    const rest = (this.#events.get(key) ?? []).filter((entry) => !entries.includes(entry));
    if (rest.length > 0) this.#events.set(key, rest);
    else this.#events.delete(key);
  }
}
