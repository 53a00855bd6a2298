/** The half of an attempt that asks the delivery whether its handler may run, and gathers the evidence of crashes. */

import type { Doer, Handler } from "../api/call.js";
import type { Grant, Takeover, WarifuEvent } from "../api/event.js";
import { retryable } from "../do/handler-error.js";
import { deadline } from "../runtime/clock.js";
import { version } from "../version.js";
import { advance } from "./advance.js";
import { recordsOf } from "./bookkeeping.js";
import { exchangeCrashRecord, exchangeSchedule } from "./bookkeeping-calls.js";
import { markerId } from "./bookkeeping-names.js";
import { type CarriedCompletion, completionOf, sendCompletion } from "./carried-completion.js";
import { awaitCarried, mayHaveUnreadCopies, shareCompletion } from "./carried-completion-race.js";
import { type Admission, claimMarker, MarkerHeldError } from "./crash-marker.js";
import type { Effect } from "./delivery/effect.js";
import type { Input } from "./delivery/input.js";
import { keyOf } from "./finished-runs.js";
import type { Attempt } from "./handler.js";
import type { Job } from "./job.js";
import type { ServiceClient } from "./supervisor.js";

/** A single crash is usually not the message's fault, so the first isolation blocks other messages only briefly. */
const briefIsolationMs = 5000;

/** Carries the outcome of a postponed run through the handler, which reports any error of `do` as UNDECIDED. */
class PostponedError extends Error {
  override readonly name = "PostponedError";

  constructor(readonly attempt: Attempt) {
    super("the run waits until a crash of it would be noticed");
  }
}

function postponedAttempt({ error }: Admission): Attempt {
  return error === undefined || error instanceof MarkerHeldError ? { outcome: "IN_PROGRESS" } : { outcome: "UNDECIDED", error };
}

export function unwrapPostponed(attempt: Attempt): Attempt {
  const cause = attempt.outcome === "UNDECIDED" && attempt.error instanceof Error && attempt.error.cause;
  return cause instanceof PostponedError ? cause.attempt : attempt;
}

export class Admitter {
  readonly version = version;
  rejected = false;
  protected ended = false;
  /** Releases the isolation lock. */
  protected unlock: (() => void) | undefined;
  /** A wrapping handler can call `handle` several times at once, and even after it has returned. */
  readonly #admissions: Admission[] = [];
  #gathering: Promise<Effect> | undefined;

  constructor(protected readonly job: Job) {}

  /** `admitGrant` gets neither the client nor the event, so this notes them. */
  adapt(client: ServiceClient): Doer {
    this.job.loop.client ??= client;
    return {
      do: async (event, run, options) => {
        const carried = client.observing ? undefined : this.#carried(event);
        if (carried) await this.#send(client, event, carried);
        const result = await client.do(event, (grant, lease) => this.#underGrant({ client, event, grant, lease }, run), options);
        const accepted = result.decision === "GRANTED" || result.decision === "DUPLICATE";
        if (accepted && this.job.finished?.event === keyOf(event)) this.#setFinished(undefined);
        return result;
      },
    };
  }

  #setFinished(finished: CarriedCompletion | undefined): void {
    const { job } = this;
    if (this.ended) return;
    job.finished = finished;
    if (finished) job.loop.finished.set(job, finished);
    else job.loop.finished.delete(job);
  }

  async #send(client: ServiceClient, event: WarifuEvent, carried: CarriedCompletion): Promise<void> {
    if (await sendCompletion(client, event, carried, this.job.loop.abort.signal)) await shareCompletion(client, event, carried);
  }

  /** Returns the completion that this message or another copy of it has brought. */
  #carried(event: WarifuEvent): CarriedCompletion | undefined {
    const carried = this.job.carried ?? this.job.loop.carried.get(this.job);
    return carried && carried.event === keyOf(event) ? carried : undefined;
  }

  /** Returns the completion of a run that has finished on a worker that has stopped since. */
  async #carriedBefore(admission: Admission, takeover: Takeover): Promise<CarriedCompletion | undefined> {
    const [{ loop }, { event }] = [this.job, admission];
    const waits = takeover === "LEASE_LAPSED" && mayHaveUnreadCopies(loop) && !this.ended && !this.#carried(event);
    return (waits ? await awaitCarried(loop, admission) : undefined) ?? this.#carried(event);
  }

  async #underGrant(admission: Admission, run: Handler): Promise<Awaited<ReturnType<Handler>>> {
    this.#admissions.push(admission);
    const { event, grant, lease } = admission;
    // Attempt 1 belongs to a new record.
    const carried = !grant.unprotected && grant.attempt > 1 && (await this.#carriedBefore(admission, grant.takeover));
    if (carried) return completionOf(carried);
    try {
      const done = (await run(grant, lease)) ?? {};
      if (!grant.unprotected) this.#setFinished({ event: keyOf(event), attemptId: grant.attemptId, fence: grant.fence, done });
      return done;
    } catch (error) {
      throw admission.postponed ? retryable(new PostponedError(postponedAttempt(admission))) : error;
    } finally {
      await admission.marker?.release();
    }
  }

  async admitGrant(grant: Grant): Promise<Grant | undefined> {
    const admission = this.#admissions.find((open) => open.grant === grant);
    if (admission === undefined) throw new Error("the grant does not come from the adapted client");
    while (this.#gathering !== undefined) await this.#gathering;
    // A grant describes only the attempt before it.
    let effect: Effect = { kind: "run", lapsed: !grant.unprotected && grant.attempt > 2 };
    if (!this.ended) effect = advance(this.job, grantInput(grant), admission.lease);
    if (this.#isAdmitting()) {
      this.#gathering = this.#gatherAll(effect, admission).finally(() => (this.#gathering = undefined));
      effect = await this.#gathering;
    }
    admission.postponed = effect.kind === "postpone";
    if (effect.kind !== "run") return undefined;
    return effect.lapsed && !grant.unprotected ? { ...grant, takeover: "LEASE_LAPSED" } : grant;
  }

  admitCount(unfinished: number): boolean {
    if (this.ended || this.#gathering !== undefined) return true;
    const { kind } = advance(this.job, { kind: "counted", unfinished }, this.job.loop.abort.signal);
    if (kind === "reject") this.rejected = true;
    return kind === "run";
  }

  #isAdmitting(): boolean {
    return !this.ended && this.job.state.phase === "admitting";
  }

  async #gatherAll(first: Effect, admission: Admission): Promise<Effect> {
    let effect = first;
    while (this.#isAdmitting()) {
      const input = await this.#gather(effect, admission);
      effect = this.#isAdmitting() ? advance(this.job, input, admission.lease) : { kind: "postpone" };
    }
    return effect;
  }

  async #gather(effect: Effect, admission: Admission): Promise<Input> {
    const { client, event, lease } = admission;
    if (effect.kind === "isolate") {
      const limit = deadline(2 * briefIsolationMs, lease);
      this.unlock?.();
      this.unlock = await this.job.loop.isolation.enterAlone(limit.signal, briefIsolationMs);
      limit.clear();
      return { kind: "isolated" };
    }
    if (effect.kind.endsWith("-schedule")) return exchangeSchedule(this.job, effect, recordsOf(client, event));
    if (effect.kind !== "claim-marker") {
      const result = await exchangeCrashRecord(this.job, effect, { id: event.id, store: recordsOf(client, event) });
      admission.error = result.error;
      return result;
    }
    try {
      const marker = { ...event, id: markerId(event.id, this.job.from === "deadLetter") };
      admission.marker = await claimMarker(client, marker, lease);
      return { kind: admission.marker?.crashed ? "found" : "absent" };
    } catch (error) {
      admission.error = error;
      return { kind: "errored" };
    }
  }
}

function grantInput(grant: Grant): Input {
  if (grant.unprotected) return { kind: "unprotected" };
  return { kind: "granted", attempt: grant.attempt, lapsed: grant.takeover === "LEASE_LAPSED" };
}
