/** Sends a finished run in one claim that also stores its completion. The failure policy has nothing left to decide. */

import type { Claim, WarifuEvent } from "../api/event.js";
import type { Config } from "../api/options.js";
import { Batcher } from "../batch/batch.js";
import type { ClaimResponse } from "../gen/warifu/v1/claim_wire.js";
import { CallRunner } from "../retry/retry.js";
import { RetryBudget } from "../retry/retry-budget.js";
import type { Scope } from "../runtime/call-scope.js";
import { Breaker } from "../transport/breaker.js";
import { type Try, Failure, itemsOf } from "../transport/errors.js";
import { type Attempt, claimRequest, encodeCompletion, isResultTooLarge, sizeOfClaim } from "../transport/request.js";
import type { PreparedCompletion } from "../transport/request.js";
import { readClaim } from "../transport/response.js";
import { type ClientTransport, newTransport } from "../transport/transport.js";

/** An observed run that the server does not know yet. */
export interface Report {
  /** The form to send next. */
  event: WarifuEvent;
  /** The forms to send after a mismatch. */
  readonly alternatives: WarifuEvent[];
  /** True if the event lacks its digests, so that it mismatches its own record. */
  readonly incomplete: boolean;
  readonly attempt: Attempt;
  completion: PreparedCompletion;
  readonly ranAtMs: number;
}

export class ReportSender {
  readonly #transport: ClientTransport;
  readonly #runner: CallRunner;
  readonly #batcher: Batcher<Report, ClaimResponse, Claim>;

  constructor(private readonly config: Config) {
    this.#transport = newTransport(config);
    const { rpc } = this.#transport;
    this.#runner = new CallRunner(config, rpc, new RetryBudget(config.delayMaxMs, config.tryTimeoutMs), new Breaker());
    this.#batcher = new Batcher(this.#runner, {
      op: "claim",
      send: async (reports, options) => {
        const items = reports.map(({ event, attempt, completion, alternatives, incomplete }) => ({
          ...claimRequest(event, attempt, completion, config.worker),
          observed: true,
          hasAlternative: incomplete || alternatives.length > 0,
        }));
        return itemsOf<ClaimResponse>("claim", (await rpc.batchClaim({ items }, options)).results);
      },
      read: ({ event, attempt: { attemptId } }, { reply, sentAtMs }) =>
        readClaim({ event, attemptId, recording: true }, reply, sentAtMs),
    });
  }

  sizeOf({ event, attempt, completion }: Report): number {
    return sizeOfClaim(event, attempt, completion, this.config.worker);
  }

  async send(scope: Scope, report: Report): Promise<Try<Claim["decision"]>> {
    for (;;) {
      const claim = await this.#batcher.do(scope, report, this.sizeOf(report));
      if (isResultTooLarge(claim, report.completion) && report.completion.stored.omitted === "NONE") {
        report.completion = await encodeCompletion(report.completion.stored, true);
        continue;
      }
      if (claim instanceof Failure) return claim;
      if (claim.decision !== "MISMATCH") return claim.decision;
      const next = report.alternatives.shift();
      if (next === undefined) return report.incomplete ? "DUPLICATE" : "MISMATCH";
      report.event = next;
    }
  }

  async close(): Promise<void> {
    this.#runner.closing.abort();
    try {
      await this.#runner.idle();
      this.#runner.closed.abort();
    } finally {
      this.#transport.close();
    }
  }
}
