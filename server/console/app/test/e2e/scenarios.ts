import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { expect, vi } from "vitest";
import { hangTimeoutMs, waitUntil } from "../../../../../sdk/typescript/test/time";
import { Resolution } from "../../src/gen/warifu/v1/admin_pb";
import { Decision, OnLeaseLoss, Outcome, State, Status } from "../../src/gen/warifu/v1/claim_pb";
import { type Testbed } from "./testbed";

export type Scenario = "duplicate" | "mismatch" | "too-old" | "takeover" | "resolved";

interface Target {
  readonly consumer: string;
  readonly eventId: string;
}

export const traceId = "4bf92f3577b34da6a3ce929d0e0e4736";
export const resolveReason = "The bank confirmed transfer <b>77</b>";

interface Sent {
  readonly workerKeyId: string;
  readonly operatorKeyId: string;
  /** The decision of every claim. */
  readonly decisions: readonly Decision[];
}

export function change(): { reason: string; changeId: string } {
  return { reason: "test setup", changeId: crypto.randomUUID() };
}

/** Sends one event per scenario through the API. With several servers, the workers of an event use different ones. */
export async function sendScenarios(testbed: Testbed, target: (scenario: Scenario) => Target): Promise<Sent> {
  const { tenant, claims: reader } = testbed.api();
  await tenant.putConsumer({ name: target("resolved").consumer, policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: change() });
  const operator = await tenant.createKey({ scopes: ["read", "resolve"], note: "on-call", change: change() });
  const workers = await tenant.createKey({ scopes: ["claim"], note: "checkout", change: change() });
  // The other servers learn of the key when they next reload their cache.
  for (const { url } of testbed.servers) {
    const { claims } = testbed.api(workers.secret, url);
    await vi.waitFor(() => claims.getPolicy({ consumer: "any" }), hangTimeoutMs);
  }

  const decisions: Decision[] = [];
  /** Claims the scenario's event as the numbered worker, and checks the decision. */
  const claim = async (scenario: Scenario, worker: number, want: Decision, {
    content = 1, leaseSeconds = 600n, ageDays = 0,
  } = {}) => {
    const { claims } = testbed.api(workers.secret, testbed.servers[worker % testbed.servers.length]?.url);
    const about = { ...target(scenario), attemptId: crypto.randomUUID() };
    const { decision, grant } = await claims.claim({
      ...about,
      historyWorker: `worker-${worker}`,
      historyTraceId: traceId,
      lease: { seconds: leaseSeconds },
      digests: [{ scheme: "raw-sha256", value: new Uint8Array(32).fill(content) }],
      eventTime: timestampFromMs(Date.now() - ageDays * 86_400_000),
    });
    expect(decision, scenario).toBe(want);
    decisions.push(decision);
    const fence = grant?.fence ?? 0n;
    const complete = async (): Promise<void> => {
      const { status } = await claims.complete({ ...about, fence, completion: { outcome: Outcome.SUCCEEDED } });
      expect(status, scenario).toBe(Status.OK);
    };
    return { fence, complete };
  };

  // Both leases expire. "takeover" is then granted again, but the HOLD policy leaves "resolved" in doubt for an operator.
  await claim("takeover", 1, Decision.GRANTED, { leaseSeconds: 1n });
  const crashed = await claim("resolved", 1, Decision.GRANTED, { leaseSeconds: 1n });

  await (await claim("duplicate", 1, Decision.GRANTED)).complete();
  for (const worker of [2, 3, 4]) await claim("duplicate", worker, Decision.DUPLICATE);

  await (await claim("mismatch", 1, Decision.GRANTED)).complete();
  await claim("mismatch", 2, Decision.MISMATCH, { content: 2 });

  await claim("too-old", 2, Decision.TOO_OLD, { ageDays: 30 });

  // The takeover's lease started first, so it has expired too.
  await waitUntil(async () => (await reader.lookup(target("resolved"))).record?.state === State.IN_DOUBT);
  await (await claim("takeover", 2, Decision.GRANTED)).complete();
  await testbed.api(operator.secret).admin.resolveClaim({
    ...target("resolved"),
    expectedFence: crashed.fence,
    expectedState: State.IN_DOUBT,
    resolution: Resolution.COMPLETE,
    completion: { outcome: Outcome.SUCCEEDED },
    reason: resolveReason,
  });
  return { workerKeyId: workers.key?.id ?? "", operatorKeyId: operator.key?.id ?? "", decisions };
}
