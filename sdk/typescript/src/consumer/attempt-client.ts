/** Adapts the client of a `withService` handler to one attempt of the loop. It adds the gate, and the completions of copies. */

import type { ClaimOptions, Handler } from "../api/call.js";
import type { Grant, Result, WarifuEvent } from "../api/event.js";
import { type Gate, type LoopCall, loopCallKey, noProgress, type Save } from "../api/progress.js";
import { attachSteps, stepsOf } from "../steps/attach.js";
import type { AttemptProgress } from "./attempt-progress.js";
import { type CarriedCompletion, completionOf, sendCompletion } from "./carried-completion.js";
import { keyOf } from "./finished-runs.js";
import type { Job } from "./job.js";
import type { ServiceClient } from "./supervisor.js";

class Call implements LoopCall {
  found: LoopCall["found"];
  failed: LoopCall["failed"];
  save: Save | undefined;
  /** Why an earlier failure is still unreported. */
  unreported: { readonly error: unknown } | undefined;

  constructor(
    readonly gate: Gate | undefined,
    private readonly progress: AttemptProgress,
  ) {}

  beforeClaim(save: Save): Promise<void> | undefined {
    this.save = save;
    return this.progress.resendReport(save)?.catch((error: unknown) => {
      this.unreported = { error };
    });
  }
}

export class AttemptClient {
  constructor(
    private readonly job: Job,
    private readonly progress: AttemptProgress,
    private readonly client: ServiceClient,
    /** The handler has a completion of the event that Warifu has refused. */
    private readonly hasFinished: boolean,
  ) {}

  async do(event: WarifuEvent, run: Handler, options?: ClaimOptions): Promise<Result> {
    const { job, progress, client } = this;
    const carried = client.observing ? undefined : this.#carried(event);
    if (carried) await sendCompletion(client, event, carried, job.loop.abort.signal);
    // A grant that only stores a completion needs no gate.
    const call = new Call(carried?.event === keyOf(event) || this.hasFinished ? undefined : progress.gate, progress);
    const gated = { ...options, [loopCallKey]: call };
    let result: Result;
    try {
      result = await client.do(event, (grant, lease) => this.#underGrant(event, grant, lease, run), gated);
    } finally {
      const { save, failed, found = noProgress } = call;
      if (save && failed) await progress.noteFailure(save, failed.grant, found, failed.noEffect, failed.steps);
    }
    if (result.decision === "IN_PROGRESS" && call.found) {
      if (call.unreported) throw call.unreported.error; // the record takes that failure for a crash
      progress.noteDeferral(call.found);
    }
    const accepted = result.decision === "GRANTED" || result.decision === "DUPLICATE";
    if (accepted && job.finished?.event === keyOf(event)) this.#setFinished(undefined);
    return result;
  }

  /** Records the completion that an enforcing worker has parked with the message, or its grant would end in doubt. */
  async handOver(event: WarifuEvent): Promise<"DUPLICATE" | "IN_PROGRESS" | undefined> {
    const { job, client } = this;
    const carried = this.#carried(event);
    if (carried === undefined) return undefined;
    try {
      await sendCompletion(client, event, carried, job.loop.abort.signal);
    } catch (error) {
      job.warn("cannot record a parked completion", { error });
      return "IN_PROGRESS"; // only this copy waits: no error may stop or pause an observing worker
    }
    return carried.event === keyOf(event) ? "DUPLICATE" : undefined;
  }

  async #underGrant(event: WarifuEvent, grant: Grant, lease: AbortSignal, run: Handler): Promise<Awaited<ReturnType<Handler>>> {
    if (grant.unprotected) return run(grant, lease);
    const carried = this.#carried(event);
    if (carried?.event === keyOf(event) && grant.attempt > 1) return completionOf(carried); // attempt 1 belongs to a new record
    // A grant describes only the attempt before it. A release of an unused grant can hide an expired lease.
    const mayHideLapse = grant.attempt > 2 && !this.job.ran;
    const shown = mayHideLapse ? attachSteps({ ...grant, takeover: "LEASE_LAPSED" }, stepsOf(grant)) : grant;
    const done = (await run(shown, lease)) ?? {};
    this.#setFinished({ event: keyOf(event), attemptId: grant.attemptId, fence: grant.fence, done });
    return done;
  }

  #setFinished(finished: CarriedCompletion | undefined): void {
    const { job } = this;
    if (this.progress.ended) return;
    job.finished = finished;
    if (finished) job.loop.finished.set(job, finished);
    else job.loop.finished.delete(job);
  }

  /**
   * Returns the completion that this message or another copy of it has brought for the event's ID. During a rename, it has
   * another name of the event's consumer. Only the server knows that, and it accepts a completion only on its grant's record.
   */
  #carried({ id }: WarifuEvent): CarriedCompletion | undefined {
    const carried = this.job.carried ?? this.job.loop.carried.get(this.job);
    return carried?.event.slice(carried.event.indexOf(" ") + 1) === id ? carried : undefined;
  }
}
