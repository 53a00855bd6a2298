/** The public function that runs one of a handler's effects as a step. */

import { WarifuError } from "../api/error.js";
import type { Grant } from "../api/event.js";
import { stepReport, withoutResult } from "../api/step-report.js";
import { throwIfError } from "../do/handler-error.js";
import { messageOf } from "../encoding/text.js";
import { invalid } from "../transport/errors.js";
import { type StepContext, stepsOf } from "./attach.js";
import { StepRefusal } from "./refusal.js";
import { type AsJSON, type Codec, finishedWith, valueOf } from "./value.js";

/** Options for `step`. */
export interface StepOptions {
  /**
   * Saves the step's start before it runs. If its outcome then stays unknown, because it throws an unmarked error or its
   * worker dies, the event is in doubt even under REGRANT. The step runs again only if `stepRecovery` or an operator finds
   * that it had no effect. In an unprotected run, a held step does not run, and fails as UNAVAILABLE.
   */
  readonly hold?: boolean;
}

/**
 * Runs one of a handler's effects, and saves its value as JSON. If the step has finished in an earlier attempt at the
 * event, it returns the saved value and does not call `run`. Code outside steps runs in every attempt.
 *
 * ```ts
 * await client.do(event, async (grant) => {
 *   const receipt = await step(grant, "charge", ({ key }) => chargeCard(key), { hold: true });
 *   await step(grant, "mail", () => mail(receipt));
 * });
 * ```
 *
 * Every attempt, including the first, gets the value after a JSON round trip. See {@link AsJSON}, or pass a `codec`.
 *
 * Steps may run concurrently. If a handler fails meanwhile, as under `Promise.all`, `do` starts no further step and waits
 * up to 30 s for the running ones.
 *
 * @param grant - The object that the handler got, and not a copy. In HTTP middleware, pass `grantOf(request)`.
 * @param name - 1-128 bytes, which are stored unencrypted. An attempt can use each name once, and an event can have 100.
 * @throws The error of `run`, which has its usual meaning if the handler passes it on. `retryable` and a rejection say that
 *   the step's outcome is known. After any other error it is unknown, and `do` then ignores the handler's `retryable`.
 * @throws A `RetryableError` if `run` was not called. Its cause is the signal's reason, or a `WarifuError` such as INVALID.
 *   The cause is NO_RESULT if the step has finished, but its value cannot be encoded or decoded, or was not kept. An event's
 *   step results share the consumer's result limit.
 * @throws A `RetryableError` whose cause is UNAVAILABLE if the value is not saved yet. The client goes on resending it, and
 *   releases the grant only after it.
 * @throws A `WarifuError` if there is no grant, or if the server has refused the value.
 */
export function step<T>(
  grant: Grant | undefined,
  name: string,
  run: (context: StepContext) => T | PromiseLike<T>,
  options: StepOptions & { readonly codec: Codec<T> },
): Promise<T>;
export function step<T>(
  grant: Grant | undefined,
  name: string,
  run: (context: StepContext) => T | PromiseLike<T>,
  options?: StepOptions,
): Promise<AsJSON<T>>;
export async function step<T>(
  grant: Grant | undefined,
  name: string,
  run: (context: StepContext) => T | PromiseLike<T>,
  { hold, codec, ...others }: StepOptions & { readonly codec?: Codec<T> } = {},
): Promise<unknown> {
  const steps = stepsOf(grant);
  if (steps === undefined) throw invalid("step", "grant", "the one that a handler of do has received").error();
  if (typeof run !== "function") throw new StepRefusal(invalid("step", "run", "a function").error());
  const [misspelt] = Object.keys(others); // ignoring "held" would let the step repeat
  if (misspelt !== undefined) throw new StepRefusal(invalid("step", misspelt, "left out, because the options are hold and codec").error());
  const own: { value?: T; failure?: { readonly error: unknown } } = {};
  const report = await steps.run(name, Boolean(hold), async (context) => {
    const value = throwIfError(await run(context));
    own.value = value;
    try {
      return finishedWith(name, codec ? codec.encode(value) : value);
    } catch (error) {
      own.failure = { error };
      return withoutResult(stepReport(name, "FINISHED")); // the effect has happened
    }
  });
  try {
    if (own.failure) throw own.failure.error;
    return codec ? codec.decode(valueOf(report)) : valueOf(report);
  } catch (cause) {
    if (grant?.unprotected === true && grant.observed === true) return own.value; // observing must not fail a handler
    const detail = `step ${JSON.stringify(name)}: ${messageOf(cause)}`;
    throw new StepRefusal(new WarifuError({ op: "step", kind: "NO_RESULT", detail, notApplied: true, cause })); // every effect is known
  }
}
