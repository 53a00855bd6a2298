/** Implements `Client.doBatch` with one call of `do` for each event. The client combines their requests. */

import type { BatchHandler, BatchOptions, BatchResult, GrantedItem, ItemReporter } from "../api/batch.js";
import type { ClaimOptions, Doer, Handler } from "../api/call.js";
import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import { findCause } from "../do/handler-error.js";
import { inRenewalGroup } from "../do/renewal-group.js";
import { type Scope, scopeOf } from "../runtime/call-scope.js";
import { leaseClock } from "../runtime/clock.js";
import { type Failure, invalid } from "../transport/errors.js";
import { checkMs } from "../transport/request.js";
import { Barrier } from "./barrier.js";
import { Blockers, planWaves, positionOf } from "./order.js";

export async function doBatch<E extends WarifuEvent>(
  client: Doer,
  events: readonly E[],
  handler: BatchHandler<E>,
  options: BatchOptions = {},
): Promise<BatchResult[]> {
  const refusal = checkArguments(events, handler, options);
  if (refusal !== undefined) throw refusal.error();
  const members = Array.from(events, (event, index) => ({ event, ...positionOf(event, index) }));
  const results = new Array<BatchResult>(members.length);
  const blockers = new Blockers();
  const scope = scopeOf(options);
  for (const wave of planWaves(members)) {
    const barrier = new Barrier<Omit<GrantedItem<E>, keyof ItemReporter>>();
    const waveOptions = inRenewalGroup(withinScope(options, scope));
    const calls = wave.map((member) => barrier.join(async (take) => {
      const { index, event } = member;
      let seated = false;
      const takeSeat: Handler = (grant, signal) => {
        seated = true;
        return take({ value: { index, event, grant: { ...grant }, signal }, signal }); // the copy has no steps
      };
      const result = blockers.resultFor(member) ?? (await resultOf(client, event, takeSeat, waveOptions));
      blockers.note(member, result, seated);
      results[index] = result;
    }));
    await Promise.all([barrier.run(handler), ...calls]);
  }
  scope.close();
  return results;
}

function checkArguments(events: unknown, handler: unknown, options: ClaimOptions): Failure | undefined {
  if (!Array.isArray(events)) return invalid("do", "events", "an array");
  if (typeof handler !== "function") return invalid("do", "handler", "a function");
  if (options.attemptId) return invalid("do", "attempt_id", "unset in a batch");
  if (options.waitMs) return invalid("do", "wait", "unset in a batch");
  return checkMs("do", "timeout", options.timeoutMs) ?? checkMs("do", "lease", options.leaseMs);
}

/** Makes `timeoutMs` limit all waves together. */
function withinScope(options: BatchOptions, { signal, deadline }: Scope): ClaimOptions {
  if (signal === undefined || deadline === Infinity) return options;
  return { ...options, signal, timeoutMs: Math.max(Math.ceil(deadline - leaseClock()), 1) };
}

async function resultOf(client: Doer, event: WarifuEvent, handler: Handler, options: ClaimOptions): Promise<BatchResult> {
  try {
    return await client.do(event, handler, options);
  } catch (error) {
    // `findCause` skips a handler's error, which may come from its call for another event. A lookup's invalid completion counts.
    const accepted = findCause(error, (e) => e instanceof WarifuError)?.reason === "RESULT_OMITTED";
    return { decision: "FAILED", accepted, error };
  }
}
