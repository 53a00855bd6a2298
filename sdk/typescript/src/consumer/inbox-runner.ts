/** Takes the calls of an inbox to their outcomes: it checks their positions, counts them, and runs the handler. */

import { BatchError } from "../api/batch.js";
import type { InboxBatchResult, InboxFailed } from "../pg/batch-state.js";
import { inTime } from "./bookkeeping.js";
import { keyOf } from "./finished-runs.js";
import { isUnavailable } from "./handler.js";
import type { Attempt, BatchRunner, HandlerCall } from "./handler-call.js";
import { type Enter, type InboxAccess, type InboxCall, pendingCalls } from "./inbox-call.js";
import { withProgress } from "./inbox-progress.js";
import { notRun, supervisorOf, type Work } from "./supervisor.js";

export function inboxRunner(access: InboxAccess): BatchRunner {
  const run = (handlerCalls: readonly HandlerCall[]): Promise<Attempt>[] => {
    const calls = handlerCalls.map((call): InboxCall => ({ call, supervisor: supervisorOf(call) }));
    const processing = processCalls(access, calls);
    return calls.map((each) => processing.then(() => each.result ?? notRun));
  };
  return { run };
}

async function processCalls(access: InboxAccess, calls: readonly InboxCall[]): Promise<void> {
  const [first] = calls; // it has an attempt of its own, because a follower comes after the first message of its lane
  if (first === undefined) return;
  const { signal } = first.call;
  await checkPositions(access, calls, signal);
  await withProgress(access, pendingCalls(calls), signal, () => apply(access, first, pendingCalls(calls)));
}

/**
 * Answers MISMATCH if a call's qualified ID has a record, so that the loop switches to it. See position-reuse.ts.
 *
 * A mismatch of its own ID does not stop its lane in the inbox, but its message may still run under the qualified one. That
 * mismatch must therefore be found before later calls of the lane run.
 */
async function checkPositions(access: InboxAccess, calls: readonly InboxCall[], stop: AbortSignal): Promise<void> {
  const lastOfLane = new Map(calls.map((each) => [each.supervisor.lane, each]));
  const qualifiedIds = new Map<string, string>();
  const questions = calls.flatMap((each) => {
    const [{ event }, { qualified, lane }] = [each.call, each.supervisor];
    if (qualified === undefined) return [];
    // Another message of this batch has the position, and no lookup can see its record yet.
    if ((qualifiedIds.get(keyOf(event)) ?? qualified.id) !== qualified.id) each.result = notRun;
    else qualifiedIds.set(keyOf(event), qualified.id);
    const hasFollowers = lane !== "" && lastOfLane.get(lane) !== each;
    return (hasFollowers ? [qualified, event] : [qualified]).map((asked) => ({ each, asked }));
  });
  if (questions.length === 0) return;
  const answers = await inTime(stop, (signal) => access.lookUp(questions.map(({ asked }) => asked), signal));
  for (const [i, { each, asked }] of questions.entries()) {
    const answer = answers[i];
    if (answer === undefined || each.result !== undefined) continue;
    const isQualified = asked === each.supervisor.qualified;
    if (isQualified && answer.outcome === "DUPLICATE") {
      each.supervisor.reuseCertain = true;
      each.result = { outcome: "MISMATCH" };
    } else if (answer.outcome === "UNDECIDED" || (!isQualified && answer.outcome === "MISMATCH")) {
      each.result = answer;
    }
  }
}

/** Runs the handler under the timeout of the attempt `first`. */
async function apply(access: InboxAccess, first: InboxCall, calls: readonly InboxCall[]): Promise<void> {
  if (calls.length === 0) return;
  const state: { results: InboxBatchResult[]; running?: Promise<unknown> } = { results: [] };
  const work: Work<void> = async (signal, started) => {
    const enter: Enter = (run) => {
      for (const { call } of calls) call.granted();
      started();
      const running = run();
      state.running = running;
      return running;
    };
    state.results = await access.apply(calls.map(({ call }) => call), signal, enter);
    await state.running?.catch(() => undefined); // the inbox does not await a hung handler, but the loop must track it
    const failure = state.results.find((result) => result.decision === "FAILED");
    if (failure && signal.aborted) throw failure.error; // `supervise` adds the cause
  };
  const supervised = first.supervisor.supervise(first.call.signal, work);
  const cancelled = await supervised.then(() => undefined, (error: unknown) => ({ error }));
  const failures = state.results.filter((result) => result.decision === "FAILED");
  const runErrors = new Set(failures.filter(({ run }) => run !== "NONE").map(({ error }) => error));
  for (const [i, each] of calls.entries()) {
    const result = state.results[i];
    if (result && result.decision !== "FAILED") each.result = { outcome: result.decision };
    else if (result && !cancelled) each.result = failureOf(each, result, runErrors);
    else if (calls.length > 1) each.result = retryAlone(each);
    else each.result = { outcome: state.running ? "FAILED" : "UNDECIDED", error: cancelled?.error };
  }
}

function failureOf(each: InboxCall, { run, error }: InboxFailed, runErrors: ReadonlySet<unknown>): Attempt {
  if (run === "OWN" || (run === "SHARED" && isUnavailable(error))) return { outcome: "FAILED", error };
  if (run === "SHARED") return retryAlone(each);
  // It is blocked, or has the error of a run that it was not in, as a later copy of a failed event has.
  if (error instanceof BatchError || runErrors.has(error)) return notRun;
  return { outcome: "UNDECIDED", error };
}

function retryAlone({ supervisor }: InboxCall): Attempt {
  supervisor.retryAlone = true;
  return notRun;
}
