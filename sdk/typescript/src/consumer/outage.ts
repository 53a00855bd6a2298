/**
 * Tells an outage of something that handlers need from a run of bad messages. When several events fail in a row, the worker
 * pauses, and failures stop counting. It probes with new messages as well as failed ones, and the first success ends the
 * pause. `stepOutage` is pure, and runs the traces in sdk/vectors/consumer.
 */

/** How many events must fail, with no success between them, to start a pause. */
const eventsMin = 3;
/**
 * By default, a pause lasts this many retry delays for each failed event. A few bad messages thus cause a short pause, and
 * an outage that fails many events a long one.
 */
const delaysPerEvent = 60;
/** Multiplies the interval if a probe would probably fail, or could repeat an effect. */
const slowProbe = 5;

export interface OutagePolicy {
  /** If false, only `unavailable` errors start a pause. */
  readonly detect: boolean;
  readonly retryDelayMs: number;
  /** With 0, the limit grows with the number of failed events. */
  readonly pauseMaxMs: number;
}

/** What a worker's deliveries share. */
export interface OutageState {
  /** The time between probes. It is 0 unless the worker is paused. */
  readonly intervalMs: number;
  /** When the latest successful attempt began, in real time and on the logical clock. */
  readonly workedAt: number;
  readonly workedTick: number;
  /** Numbers the runs of failures. Each success starts a new one. */
  readonly streak: number;
  /** How many events have failed in this streak, and the first of them. */
  readonly events: number;
  readonly first: readonly string[];
  readonly pausedAt: number;
}

export const healthy: OutageState = { intervalMs: 0, workedAt: 0, workedTick: 0, streak: 0, events: 0, first: [], pausedAt: 0 };

/** What the detector knows about one delivery. */
export interface Trail {
  /** A later message has succeeded, so this one's failures do not indicate an outage. */
  readonly atFault?: boolean;
  /** The same, in an earlier delivery. */
  readonly wasAtFault?: boolean;
  /** Its latest failure counts towards `maxAttempts`, or came during a pause. */
  readonly counts?: boolean;
  readonly inPause?: boolean;
  readonly firstFailure?: { readonly tick: number; readonly streak: number };
  /** The latest streak among whose events it is. */
  readonly lastStreak?: number;
}

/** The end of a handler's run. */
export interface Run {
  /** The event's, so that duplicates count once. */
  readonly id: string;
  readonly startedAt: number;
  readonly now: number;
  /** A logical clock orders the attempts. An attempt starts when its message is ready to run. */
  readonly startTick: number;
  readonly tick: number;
  readonly succeeded: boolean;
  readonly unavailable: boolean;
  readonly timedOut: boolean;
  readonly outcomeUnknown: boolean;
}

export function stepOutage(policy: OutagePolicy, before: OutageState, earlier: Trail, run: Run): [OutageState, Trail] {
  if (run.succeeded) return [resumed(before, run.startTick, Math.max(before.workedAt, run.startedAt)), earlier];
  const trail = { ...earlier, inPause: false, counts: !run.unavailable };
  if (!policy.detect && !run.unavailable) return [before, trail];
  const state = { ...before };
  const { tick, streak } = (trail.firstFailure ??= { tick: run.startTick, streak: state.streak });
  // The message has failed both before and after a later one succeeded, or it hung meanwhile.
  trail.atFault = trail.wasAtFault === true || (tick <= state.workedTick && (streak !== state.streak || run.timedOut));
  if (!trail.atFault && trail.lastStreak !== state.streak && !state.first.includes(run.id)) {
    if (state.events < eventsMin) state.first = [...state.first, run.id];
    state.events++;
    trail.lastStreak = state.streak;
  }
  if (state.events < eventsMin) return [state, trail];
  const limitMs = policy.pauseMaxMs || state.events * delaysPerEvent * policy.retryDelayMs;
  if (state.intervalMs === 0) state.pausedAt = run.now;
  else if (!run.unavailable && run.now - state.pausedAt >= limitMs) return [resumed(state, run.tick, state.workedAt), trail];
  state.intervalMs = policy.retryDelayMs * (run.unavailable || run.outcomeUnknown ? slowProbe : 1);
  return [state, { ...trail, counts: false, inPause: true }];
}

function resumed({ workedTick, streak }: OutageState, tick: number, workedAt: number): OutageState {
  return { ...healthy, workedAt, workedTick: Math.max(workedTick, tick), streak: streak + 1 };
}
