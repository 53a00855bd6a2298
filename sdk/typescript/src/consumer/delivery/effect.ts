/** What the runner must do after a step. */

/** A bookkeeping event that tells other deliveries how far an event has come. */
export type CrashRecord =
  | "alone" // later deliveries must run alone
  | "parked" // an isolated run has crashed
  | "waiting" // the message has begun to wait in place for its last try
  | "tried" // this copy's last try has begun
  | "dead"; // the last try has crashed

/** `State.copy` describes the three that publish. */
export type EffectKind =
  | "release" // return the message to the broker
  | "acknowledge"
  | "read" // call the configured functions
  | "await-turn" // wait for earlier messages of the order key, for at most `delayMs` if that is set
  | "check-ids" // wait for the first usable message, and check how many in a row have had no ID
  | "wait"
  | "wait-in-drain" // a wait that only the end of the drain interrupts
  | "await-probe" // wait for the end of the outage, or for a turn to test it
  | "claim"
  | "claim-alone" // keep other handlers out, for a limited time
  | "claim-last-try" // keep them out for as long as the slowest may take
  | "isolate" // keep the grant, and wait briefly for other handlers to finish
  | "claim-marker"
  | "read-record"
  | "write-record"
  | "run"
  | "postpone" // release the grant, and end the attempt as if there had been none
  | "decline" // release the grant
  | "reject" // release the grant, and reset an inbox's count of crashes
  | "record-progress" // store a retry marker, unless an earlier delivery has
  | "save-schedule"
  | "read-schedule"
  | "park"
  | "dead-letter"
  | "put-back"; // move a dead letter to the end of its queue, since not every broker can skip one

/** An operation whose result is the next input. */
export interface Effect {
  readonly kind: EffectKind;
  /** For "record-progress", how much of the retry period has passed. */
  readonly delayMs?: number;
  readonly record?: CrashRecord | undefined;
  /** Of a retry marker, or of the grant under which a schedule is saved. */
  readonly number?: number;
  /** A wait may hold up other messages, and should end once the event is completed. */
  readonly watched?: boolean;
  /** An attempt before this delivery may have had an effect. */
  readonly lapsed?: boolean;
  /** An inbox must count the attempt, which costs two more transactions. */
  readonly counted?: boolean;
}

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
  | "remember" // store the step's `memory` for other deliveries of the event
  | "forget" // delete it
  | "delay-isolation" // start no isolated run for `settleTimeMs`, because its crash could undo this message's move
  | "keep-schedule" // store the schedule for the next delivery
  | "stop-worker"
  | LogSignal;
