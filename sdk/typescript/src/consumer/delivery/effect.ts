/** What the runner must do after a step. */

/** `State.copy` describes the three that publish. */
export type EffectKind =
  | "requeue" // return the message to the broker
  | "acknowledge"
  | "read" // call the configured functions
  | "await-turn" // wait for earlier messages of the order key, for at most `delayMs` if that is set
  | "check-ids" // wait for the first usable message, and check how many in a row have had no ID
  | "wait"
  | "wait-in-drain" // a wait that only the end of the drain interrupts
  | "await-probe" // wait for the end of the outage, or for a turn to test it
  | "claim" // and run the handler if the event is granted
  | "save" // report the failed run to the record, with the schedule if `Schedule.onRecord` is set
  | "park"
  | "dead-letter"
  | "put-back"; // move a dead letter to the end of its queue, since not every broker can skip one

/** The progress that a claim accepts. It also accepts only a run that is due. */
export interface Gate {
  readonly crashesMax: number;
  /** It accepts any progress, and drops it. */
  readonly restart: boolean;
  /** Unless it is 0, it limits `restart` to the progress that the grant with this number has left. */
  readonly expectedAttempt: number;
}

/** How far an attempt keeps other handlers out. */
export type Isolation =
  | "shared"
  | "briefly" // a single crash is usually not the message's fault
  | "alone" // for a limited time
  | "last-try"; // for as long as the slowest handler may take

export interface ClaimEffect extends Gate {
  readonly kind: "claim";
  readonly isolation: Isolation;
  /** The event must not run unprotected: it is not due, or a crash would go uncounted. */
  readonly failClosed: boolean;
  /** An inbox must apply the gate and count the attempt, which costs two more transactions. */
  readonly counted: boolean;
}

interface SaveEffect {
  readonly kind: "save";
  /** The event is to have no further run. */
  readonly giveUp: boolean;
}

interface OtherEffect {
  readonly kind: Exclude<EffectKind, "claim" | "save">;
  readonly delayMs?: number;
  /** A wait may hold up other messages, and should end once the event is completed. */
  readonly watched?: boolean;
}

/** An operation whose result is the next input. */
export type Effect = ClaimEffect | SaveEffect | OtherEffect;

export type LogSignal =
  | "log-failure"
  | "log-excused-failure"
  | "log-failing-event"
  | "log-runs-alone"
  | "log-awaits-last-try"
  | "log-awaits-restore-mark"
  | "log-headers-dropped"
  | "log-too-large"
  | "log-parked"
  | "log-parked-in-doubt"
  | "log-dead-lettered"
  | "log-put-back"
  | "log-unrecorded"
  | "log-interrupted";

/** An effect that has no result. */
export type Signal =
  | "pause-fetching"
  | "resume-fetching"
  | "allow-probe" // fetch one message although fetching is paused
  | "yield" // let other messages use the slot
  | "delay-isolation" // start no isolated run for `settleTimeMs`, because its crash could undo this message's move
  | "keep-schedule" // keep a schedule that no record has for the next delivery
  | "stop-worker"
  | LogSignal;
