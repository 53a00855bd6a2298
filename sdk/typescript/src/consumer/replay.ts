/** The options, state and result of a replay of dead letters. */

import { brand } from "../runtime/dual-package.js";
import { messageOf } from "../encoding/text.js";
import { ConfigError } from "./broker.js";
import type { Reason } from "./delivery/state.js";

/** Selects the dead letters for `Consumer.replay`. */
export interface ReplayOptions {
  /** Replays only dead letters with these reasons. "" selects those without a `warifu-reason` header. Default: all. */
  readonly reasons?: readonly (Reason | "")[];
  /**
   * The most dead letters to handle. Default: no limit. Zero is a `ConfigError`.
   */
  readonly limit?: number;
}

/** Counts what `Consumer.replay` did. */
export interface ReplayResult {
  /** Handled, skipped or found to be duplicates. */
  readonly replayed: number;
  /** Dead-lettered again. */
  readonly failed: number;
  /** Parked, for example because the event is in doubt. */
  readonly parked: number;
  /** Put back without being handled, because `reasons` excluded them or they were near the broker's delivery limit. */
  readonly kept: number;
}

/** A replay ended early. `cause` is the signal's reason or the failure. */
export class ReplayInterruptedError extends Error {
  override readonly name = "ReplayInterruptedError";

  constructor(
    /** The counts so far. */
    readonly result: ReplayResult,
    cause: unknown,
  ) {
    super(`the replay was interrupted (${messageOf(cause)}); run it again for the remaining dead letters`, { cause });
  }
}
brand(ReplayInterruptedError, "ReplayInterruptedError");

export class Replay {
  left: number;
  kept = 0;
  readonly #reasons: ReadonlySet<string>;

  constructor({ reasons = [], limit = Infinity }: ReplayOptions) {
    this.left = limit;
    this.#reasons = new Set(reasons);
    if (limit < 1 || Math.floor(limit) !== limit) throw new ConfigError("limit must be a positive integer; omit it for no limit");
    if (!Array.isArray(reasons)) throw new ConfigError("reasons must be an array");
  }

  selects(reason: string): boolean {
    return this.#reasons.size === 0 || this.#reasons.has(reason);
  }
}
