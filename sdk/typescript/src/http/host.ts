/** The contract between an exchange and a framework adapter. */

import type { RunState } from "./judge.js";
import type { Reply } from "./problem.js";
import type { CapturedResponse } from "./stored.js";

/** What is to be done with a request. */
export type Identified =
  /** It needs no key, or runs under it already. */
  | { readonly found: "PASS" }
  | { readonly found: "REFUSED"; readonly reply: Reply }
  | { readonly found: "EVENT" };

/** What is to be sent. */
export type SendAction =
  /** This, and nothing of the handler's. */
  | { readonly send: "REPLY"; readonly reply: Reply }
  /** The handler's own response. */
  | { readonly send: "CAPTURED" }
  /** Nothing more: the client must not take what it has for whole. */
  | { readonly send: "ABORT" }
  /** What the handler threw is its framework's to answer. */
  | { readonly send: "THROW"; readonly error: unknown };

/** What a framework does for an exchange. */
export interface Adapter {
  /** Aborted when the client leaves. */
  readonly client: AbortSignal;
  /** The handler can be run once more, as long as nothing of its response has been sent. */
  readonly canRerun: boolean;
  /** Runs the handler and holds its response back; throws what the handler throws. */
  run(run: RunState): Promise<CapturedResponse>;
}
