/** The inbox's configuration, its defaults and its validation. */

import type { Logger } from "../api/options.js";
import { durationText } from "../encoding/text.js";
import type { Statements } from "./statements.js";
import { defaultTable, tableNameError, statementsOf } from "./statements.js";

/** Configures an inbox. */
export interface InboxConfig {
  /** The name of the inbox table, optionally with a schema ("app.seen"). Default: "warifu_inbox". */
  readonly table?: string;
  /**
   * How long after its first delivery an event can be redelivered, including dead-letter redrives: 1 s to 400 days.
   * It has no default, because it depends on your broker. `warifu plan window` calculates it.
   */
  readonly redeliveryWindowMs: number;
  /**
   * The minimum time for which an event is retained. It must be at least `redeliveryWindowMs`, and defaults to twice
   * that. Raising it does not restore records that the sweep has already deleted.
   */
  readonly retentionMs?: number;
  /**
   * The largest result body to store, in bytes, at most 16 MiB. For a larger one, only the outcome is stored, and
   * duplicates see `omitted: "TOO_LARGE"`. Default: 256 KiB.
   */
  readonly maxBody?: number;
  /**
   * Commits a handler's changes together with its rejection, such as an audit row or an outbox event. By default they
   * are undone. Inboxes with and without it can share a table.
   */
  readonly keepRejectedWrites?: boolean;
  /** The maximum number of times that `inbox.run` tries a transaction: 1-100. Default: 10. */
  readonly attempts?: number;
  /** The delay between rounds of `inbox.runSweeper`, which deletes expired records. Default: 60,000. */
  readonly sweepEveryMs?: number;
  /**
   * The maximum number of records that one sweep statement deletes: 1-10,000. Default: 500, which `runSweeper` raises
   * up to 10,000 while there is a backlog and statements are fast.
   */
  readonly sweepBatch?: number;
  /** Receives reports of failed sweeps. You can pass `console`. Default: no logging. */
  readonly logger?: Pick<Logger, "warn">;
}

export interface Settings {
  readonly table: string;
  readonly redeliveryWindowMs: number;
  readonly retentionMs: number;
  readonly maxBody: number;
  readonly keepRejectedWrites: boolean;
  readonly attempts: number;
  readonly sweepEveryMs: number;
  readonly sweepBatch: number;
  readonly sweepBatchLimit: number;
  readonly logger: Pick<Logger, "warn">;
  readonly statements: Statements;
}

const windowMinMs = 1000;
const windowMaxMs = 400 * 86_400_000;
const maxBodyMax = 16 << 20;
const attemptsMax = 100;
export const sweepBatchMax = 10_000;
/**
 * The minimum time for which an expired record is kept. It covers clock skew, and long transactions that read the clock
 * at their start.
 */
export const sweepGraceMs = 3_600_000;

/** Applies the defaults. Throws a TypeError that lists every invalid setting. */
export function settingsOf(c: InboxConfig): Settings {
  const table = c.table ?? defaultTable;
  const s: Settings = {
    table,
    redeliveryWindowMs: c.redeliveryWindowMs,
    retentionMs: c.retentionMs ?? 2 * c.redeliveryWindowMs,
    maxBody: c.maxBody ?? 256 << 10,
    keepRejectedWrites: c.keepRejectedWrites ?? false,
    attempts: c.attempts ?? 10,
    sweepEveryMs: c.sweepEveryMs ?? 60_000,
    sweepBatch: c.sweepBatch ?? 500,
    sweepBatchLimit: c.sweepBatch ?? sweepBatchMax,
    logger: c.logger ?? { warn: () => undefined },
    statements: statementsOf(table),
  };
  const errors = validate(s);
  if (errors.length > 0) throw new TypeError(`inbox: ${errors.join("\n")}`);
  return s;
}

function validate(s: Settings): string[] {
  const window = durationText(s.redeliveryWindowMs);
  const retention = durationText(s.retentionMs);
  const rules: readonly (readonly [good: boolean, message: string])[] = [
    [tableNameError(s.table) === undefined, tableNameError(s.table) ?? ""],
    [
      s.redeliveryWindowMs >= windowMinMs && s.redeliveryWindowMs <= windowMaxMs,
      `redeliveryWindowMs ${window}: must be 1s to 400d; set it to how long the upstream can redeliver an event`,
    ],
    [
      s.retentionMs >= s.redeliveryWindowMs,
      `retentionMs ${retention} is shorter than the redelivery window of ${window}: a late redelivery would run again`,
    ],
    [s.retentionMs <= 2 * windowMaxMs, `retentionMs ${retention}: must be at most 800d`],
    [isCountUpTo(s.maxBody, maxBodyMax), `maxBody ${String(s.maxBody)}: must be 1 to ${String(maxBodyMax)} bytes`],
    [isCountUpTo(s.attempts, attemptsMax), `attempts ${String(s.attempts)}: must be 1 to ${String(attemptsMax)}`],
    [s.sweepEveryMs >= 1, `sweepEveryMs ${String(s.sweepEveryMs)}: must be at least 1`],
    [isCountUpTo(s.sweepBatch, sweepBatchMax), `sweepBatch ${String(s.sweepBatch)}: must be 1 to ${String(sweepBatchMax)}`],
  ];
  return rules.flatMap(([good, message]) => (good ? [] : [message]));
}

/** Converts milliseconds to microseconds, as the text of an INT8 query parameter. */
export function microseconds(ms: number): string {
  return String(Math.floor(ms * 1000));
}

export function isCountUpTo(n: number, max: number): boolean {
  return Number.isInteger(n) && n >= 1 && n <= max;
}
