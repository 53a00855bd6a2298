import { expect, test } from "vitest";
import { Breaker } from "../../src/transport/breaker.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import { CallRunner } from "../../src/retry/retry.js";
import { Failure } from "../../src/transport/errors.js";
import { encodeCompletion } from "../../src/transport/request.js";
import { configOf } from "../../src/api/options.js";
import { PendingCompletions } from "../../src/failure-policy/pending-completions.js";
import { newTransport } from "../../src/transport/transport.js";
import { Fake } from "../failopen/fake.js";

test("pending completions are bounded in memory: bodies go first", async () => {
  const config = configOf({ transport: new Fake().transport });
  const core = new CallRunner(config, newTransport(config).rpc, new RetryBudget(0, 0), new Breaker());
  core.closing.abort();
  const pending = new PendingCompletions(core, () => Promise.resolve(new Failure("complete", "UNAVAILABLE")));
  const large = await encodeCompletion({ body: new Uint8Array(512 << 10) }, false);
  const small = await encodeCompletion({ metadata: { k: "v".repeat(4000) } }, false);
  const grant = { unprotected: false, consumer: "c", attemptId: "", fence: 1n, attempt: 1, takeover: "NONE", leaseUntilMs: 0, recorded: false } as const;
  for (let n = 0; n < 9000; n++) await pending.retain({ ...grant, eventId: String(n) }, n <= 64 ? large : small);
  const kept = ["0", "64", "8999"].map((id) => pending.find({ consumer: "c", id })?.prepared.stored);
  expect(kept.map((s) => s && [s.omitted, s.body.length])).toEqual([["NONE", 512 << 10], ["TOO_LARGE", 0], undefined]);
});
