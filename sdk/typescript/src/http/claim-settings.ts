/** The options that the middleware and the webhook receiver share: their defaults and validation. */

import type { ClaimOptions, Doer } from "../api/call.js";
import type { Logger } from "../api/options.js";
import { isName, nameLimit } from "../api/validate.js";
import { rawContent, type RelaxedFingerprint, validateFingerprint } from "./fingerprint.js";
import { guardInFlight } from "./in-flight.js";
import type { KeySource } from "./key.js";
import type { Backend, IdempotencyOptions } from "./options.js";
import { problemPage } from "./problem.js";

/** The framework-independent options, with their defaults applied. */
export interface ClaimSettings {
  readonly backend: Backend;
  /** `backend`, wrapped so that a retry cannot repeat a handler that has outlived its lease in this process. */
  readonly guarded: Doer;
  readonly consumer: string;
  readonly optional: boolean;
  readonly omitKey: boolean;
  readonly claim: ClaimOptions;
  readonly requestBytesMax: number;
  readonly problemBase: string;
  readonly logger: Logger;
  /** Receives setup errors. */
  readonly errorLogger: Pick<Logger, "warn">;
  readonly defaultFingerprint: boolean;
}

export interface KeySettings<R> extends ClaimSettings {
  readonly route: IdempotencyOptions<R>["route"];
  readonly key: KeySource<R>;
  readonly fingerprint: RelaxedFingerprint<R>;
}

type ClaimingOptions<R> = Omit<IdempotencyOptions<R>, "principal">;

export type Rule = readonly [bad: boolean, message: string];

export const headerEventId = "Idempotency-Event-Id";

const waitMaxMs = 30_000;
const leaseMinMs = 1000;
export const leaseMaxMs = 24 * 3_600_000;

export function claimSettingsOf<R>(o: ClaimingOptions<R>, key: KeySource<R>): KeySettings<R> {
  return {
    backend: o.backend,
    guarded: guardInFlight(o.backend),
    consumer: o.consumer,
    route: o.route,
    omitKey: Boolean(o.omitKey) || key.secret === true,
    key,
    optional: o.optional ?? false,
    fingerprint: o.fingerprint ?? rawContent(),
    claim: {
      ...(o.waitMs ? { waitMs: o.waitMs } : {}),
      ...(o.leaseMs ? { leaseMs: o.leaseMs } : {}),
      ...(o.stepRecovery && { stepRecovery: o.stepRecovery }),
    },
    requestBytesMax: o.requestBytesMax ?? 1 << 20,
    problemBase: o.problemBase ?? problemPage,
    logger: o.logger ?? { debug: () => undefined, warn: () => undefined },
    errorLogger: o.logger ?? console,
    defaultFingerprint: o.fingerprint === undefined,
  };
}

/** Throws a TypeError that lists every invalid shared option, and every broken one of `rules`. */
export function checkSettings<R>(component: string, o: ClaimingOptions<R>, s: KeySettings<R>, rules: readonly Rule[]): void {
  const { waitMs = 0, leaseMs = leaseMinMs } = o;
  const all: readonly Rule[] = [
    [!hasMethod(o.backend, "do"), "backend is missing"],
    [typeof o.consumer !== "string" || !isName(o.consumer), `consumer must be ${nameLimit}`],
    [![o.route, o.cors].every((f) => f === undefined || typeof f === "function"), "route and cors must be functions"],
    ...s.key.faults.map((message): Rule => [true, `key: ${message}`]),
    ...validateFingerprint(s.fingerprint).map((message): Rule => [true, message]),
    [!within(waitMs, 0, waitMaxMs), "waitMs must be 0-30000"],
    [!within(leaseMs, leaseMinMs, leaseMaxMs), "leaseMs must be 1000-86400000"],
    [!within(s.requestBytesMax, 0, Number.MAX_SAFE_INTEGER), "requestBytesMax must not be negative"],
    [/[<> "]/.test(s.problemBase), "problemBase must be a URI"],
    ...rules,
  ];
  const errors = all.flatMap(([bad, message]) => (bad ? [message] : []));
  if (errors.length > 0) throw new TypeError(`warifu: ${component}: ${errors.join("\n")}`);
}

/** A run-time check, because JavaScript callers can pass any value. */
export function hasMethod(value: unknown, name: string): boolean {
  return typeof value === "object" && value !== null && typeof Reflect.get(value, name) === "function";
}

export function within(n: number, min: number, max: number): boolean {
  return n >= min && n <= max; // false for NaN
}
