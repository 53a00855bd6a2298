/** What the workers, the broker and the fault injector record for the judge. Times come from `Date.now`. */

export interface Payload {
  readonly id: string;
  readonly consumer: "hold" | "regrant";
  readonly key: string;
  readonly workMs: number;
  /** The first two apply to the first attempt only. */
  readonly failure?: "before its effect" | "after its effect" | "always" | undefined;
}

/** A line of a worker's ledger. `process` names one life of a worker. */
export interface Entry {
  readonly at: number;
  readonly process: string;
  readonly kind: "start" | "effect" | "succeeded" | "failed" | "lease lost" | "stopped";
  readonly id: string;
  readonly fence: string;
}

export interface BrokerEntry {
  readonly at: number;
  readonly process: string;
  readonly kind: "delivered" | "accepted" | "parking" | "deadLetter";
  readonly id: string;
}

export interface Span {
  readonly from: number;
  readonly to: number;
}

export interface Fault extends Span {
  readonly name: string;
  /** The worker that it affects, or undefined for all. */
  readonly host?: string | undefined;
  /** Alone, it must cost no lease and no outcome. */
  readonly survivable: boolean;
}

export interface Life {
  readonly host: string;
  stopRequestedAt?: number;
  exited?: number;
}

export interface Ledger {
  readonly events: Payload[];
  readonly entries: Entry[];
  readonly broker: BrokerEntry[];
  readonly faults: Fault[];
  readonly lives: Map<string, Life>;
  /** The claims that are in doubt at the end. */
  readonly doubts: { id: string; fence: string; grantedAt: number }[];
  /** The events that still have a message at the end. */
  readonly queued: string[];
}

export const retryPeriodMs = 60_000;

export function newLedger(): Ledger {
  return { events: [], entries: [], broker: [], faults: [], lives: new Map(), doubts: [], queued: [] };
}
