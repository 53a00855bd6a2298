/** The request that carries both unprotected runs and abandoned attempts. */

import type { ReconcileItem, ReconcileResult } from "../gen/warifu/v1/claim_wire.js";
import { type Try, fromRPCError, invalidResponse } from "../transport/errors.js";
import { checkVersion } from "../transport/response.js";
import type { CallRunner } from "./retry.js";

/** Makes one try. Unless it fails, there is one result for each item. */
export async function requestReconcile(
  runner: CallRunner,
  items: readonly ReconcileItem[],
  signal: AbortSignal | undefined,
): Promise<Try<readonly ReconcileResult[]>> {
  try {
    const options = { timeoutMs: runner.config.tryTimeoutMs, signal };
    const { results, protocolVersion } = await runner.rpc.reconcile({ items }, options);
    if (results.length !== items.length) return invalidResponse("reconcile", "wrong number of results");
    return checkVersion("reconcile", protocolVersion) ?? results;
  } catch (error) {
    return fromRPCError("reconcile", error);
  }
}
