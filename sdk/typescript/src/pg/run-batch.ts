/** Implements `inbox.runBatch`. It runs transactions until each event has its result. */

import type { BatchItem } from "../api/batch.js";
import { WarifuError } from "../api/error.js";
import type { Completion, WarifuEvent } from "../api/event.js";
import { inRuns } from "../batch-call/order.js";
import { collectReports, isOutage } from "../batch-call/reports.js";
import { findCause } from "../do/handler-error.js";
import type { Admission } from "./admission.js";
import { checkHandler } from "./apply.js";
import { type HandlerRun, applyEvents } from "./apply-events.js";
import { type Objection, review } from "./batch-review.js";
import { BatchState, type InboxBatchResult, type Member, splitBefore } from "./batch-state.js";
import { abortError } from "./deadline.js";
import { driverError, isRetryable, sqlState } from "./retry.js";
import { type Pool, type RunContext, commitEvents, retry } from "./run.js";
import { invalid } from "./validate.js";

/**
 * Applies the effects of a batch's new events through `tx`, and reports on each item. The rules of {@link InboxHandler}
 * apply to `tx`. One call of `runBatch` can run the handler several times, but each event is in only one run that commits.
 *
 * - If an item fails, is rejected or has no report, the run is rolled back and the handler runs again without it. The
 *   reports on later items with its `orderKey` are discarded. With `keepRejectedWrites`, a rejection commits with the run.
 * - If the handler throws or the database refuses the commit, the items are split in halves. An event gets the error only
 *   from a run that it had alone. An outage (`unavailable`) or a cancellation is not split.
 * - A returned value is no report. A returned Error counts as thrown, but a returned rejection as UNREPORTED.
 */
export type InboxBatchHandler<C, E extends WarifuEvent = WarifuEvent> = (
  items: readonly BatchItem<E>[],
  tx: C,
  signal: AbortSignal,
) => void | Promise<void>;

type Part<E extends WarifuEvent> = readonly Member<E>[];

/** Rolls a transaction back. It never reaches the application. */
class Rerun<E extends WarifuEvent> extends Error {
  /** `next` updates the batch once the transaction has ended, and returns the parts to run in its place. */
  constructor(readonly next: () => Part<E>[]) {
    super("inbox: the batch runs again, so its writes are rolled back");
  }
}

export async function runBatch<E extends WarifuEvent>(
  pool: Pool,
  context: RunContext,
  events: readonly E[],
  handler: InboxBatchHandler<object, E>,
): Promise<InboxBatchResult[]> {
  const given: unknown = events; // JavaScript callers can pass any value
  if (!Array.isArray(given)) throw invalid("events", "an array");
  checkHandler(handler);
  const state = new BatchState(context.tenant, events);
  const parts: Part<E>[] = inRuns(state.members);
  for (let next = parts.shift(); next !== undefined; next = parts.shift()) {
    const part = state.open(next);
    if (part.length > 0) parts.unshift(...(await new PartRun(context, state, part, handler).run(pool)));
  }
  return state.results;
}

/** One transaction for a part of the batch, with its retries. */
class PartRun<E extends WarifuEvent> {
  /** The members that the handler got in its latest run. */
  #items: Part<E> = [];

  constructor(
    private readonly context: RunContext,
    private readonly state: BatchState<E>,
    private readonly part: Part<E>,
    private readonly handler: InboxBatchHandler<object, E>,
  ) {}

  /** Returns the parts to run next. */
  async run(pool: Pool): Promise<Part<E>[]> {
    const { context, state, part } = this;
    try {
      const decisions = await retry(context, true, () =>
        commitEvents(pool, context, (session) => applyEvents(session, part, (admission, run) => this.#effect(admission, run))));
      for (const [member, decision] of decisions) state.end(member, decision);
      return [];
    } catch (error) {
      return error instanceof Rerun ? (error as Rerun<E>).next() : this.#fail(error); // only this class throws one
    }
  }

  async #effect({ fresh, decided }: Admission<Member<E>>, run: HandlerRun): Promise<readonly Completion[]> {
    // An unreadable record or a disputed time may block some of the fresh events.
    const failures = [...decided].filter(([, { decision }]) => decision === "FAILED");
    if (failures.length > 0) {
      throw new Rerun(() => {
        for (const [member, failure] of failures) this.state.end(member, failure);
        return [this.part];
      });
    }
    const items = fresh.filter(({ rejection }) => rejection === undefined);
    const completions = items.length === 0 ? [] : await this.#handle(items, run);
    if (items.length === fresh.length) return completions;
    let next = 0;
    return fresh.flatMap(({ rejection }) => rejection ?? completions[next++] ?? []);
  }

  async #handle(items: Part<E>, run: HandlerRun): Promise<readonly Completion[]> {
    this.#items = items;
    const values = items.map(({ index, event }) => ({ index, event }));
    const reports = await run.call((tx, signal) => collectReports(values, (list) => this.handler(list, tx, signal)));
    const found = review(items, reports, this.context.settings.keepRejectedWrites);
    if (found.kind === "commit") return found.completions;
    if (found.kind === "objections") return this.#object(found.objections, run);
    await run.classify(found.error);
    throw found.error;
  }

  async #object(objections: ReadonlyMap<Member<E>, Objection>, run: HandlerRun): Promise<never> {
    const errors = [...objections.values()].flatMap((objection) => (objection.kind === "failed" ? [objection.error] : []));
    for (const error of new Set(errors)) {
      await run.classify(error);
      if (isRetryable(error)) throw error;
    }
    // After one SQL error, all later statements fail with 25P02. Their items would be blamed for it.
    const doubtful = objections.size > 1 || errors.some((error) => sqlState(driverError(error)) === "25P02");
    const split = (await run.isAborted()) && doubtful && this.#items.length > 1;
    throw new Rerun(() => (split ? this.#halves() : this.state.object(this.part, objections)));
  }

  #fail(error: unknown): Part<E>[] {
    const { signal } = this.context;
    const items = this.#items;
    // `findCause` skips a handler's errors, so it finds only the inbox's own.
    const gaveUp = findCause(error, (e) => e instanceof WarifuError) !== undefined;
    if (items.length === 0 || gaveUp || isOutage(error)) return this.#endAll(error);
    // The handler's error could be a rejection that only one of the events deserves.
    if (signal?.aborted === true) return this.#endAll(abortError(signal, true));
    if (items.length > 1) return this.#halves();
    return this.state.object(this.part, new Map(items.map((item) => [item, { kind: "failed", error }])));
  }

  #halves(): Part<E>[] {
    return splitBefore(this.part, this.#items[Math.ceil(this.#items.length / 2)]);
  }

  /** Gives the error to every event without a result, which leaves no part to run. Each would fail in the same way. */
  #endAll(error: unknown): Part<E>[] {
    const ran = new Set(this.#items);
    const run = ran.size === 1 ? "OWN" : "SHARED";
    for (const member of this.state.open(this.state.members)) {
      this.state.end(member, { decision: "FAILED", accepted: false, error }, ran.has(member) ? run : "NONE");
    }
    return [];
  }
}
