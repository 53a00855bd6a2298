/** One interface for the memory server and the real server, which must respond identically. */

import { sleep } from "../../src/runtime/clock.js";
import { State } from "../../src/gen/warifu/v1/claim_pb.js";
import { type ConsumerPolicy, createMemoryServer } from "../../src/testing.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { type RawClient, rawClient, rawClientOver } from "./raw.js";

export interface Subject {
  readonly rpc: RawClient;
  /** A prefix for event IDs, which keeps apart the tests that share a server. */
  readonly prefix: string;
  declare(consumer: string, policy: ConsumerPolicy): Promise<void>;
  /** Lets a one-second lease expire. */
  expireShortLease(): Promise<void>;
  resolveDone(consumer: string, eventId: string, body: string): Promise<void>;
  resolveRetry(consumer: string, eventId: string): Promise<void>;
  forget(consumer: string, eventId: string): Promise<void>;
}

let subjects = 0;

/** Creates a memory server for one test. Its clock is frozen unless `running` is set. */
export function memorySubject(running = false): Subject {
  const server = createMemoryServer();
  if (running) server.clock.run();
  const now = Promise.resolve();
  return {
    rpc: rawClientOver(server.transport, server.apiKey),
    prefix: "",
    declare: (consumer, policy) => now.then(() => { server.consumer(consumer, policy); }),
    expireShortLease: () => now.then(() => { server.clock.advance(1000); }), // a lease has expired at exactly its deadline
    resolveDone: (consumer, eventId, body) => now.then(() => { server.resolveDone(consumer, eventId, { body }); }),
    resolveRetry: (consumer, eventId) => now.then(() => { server.resolveRetry(consumer, eventId); }),
    forget: (consumer, eventId) => now.then(() => { server.forget(consumer, eventId); }),
  };
}

/** Starts a real server that all tests of a file share. */
export async function realServer(): Promise<{ readonly server: DevServer; readonly subject: () => Subject }> {
  const server = await startDev();
  const rpc = rawClient(server.url, server.apiKey);
  const admin = async (method: string, body: unknown): Promise<void> => {
    const headers = { authorization: `Bearer ${server.apiKey}`, "content-type": "application/json" };
    const response = await fetch(`${server.url}/warifu.v1.${method}`, { method: "POST", headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method}: ${await response.text()}`);
  };
  const operatorAction = async (method: string, consumer: string, eventId: string, extra: object): Promise<void> => {
    const { record } = await rpc.lookup({ consumer, eventId });
    const expectedState = `STATE_${State[record?.state ?? State.UNSPECIFIED]}`;
    const expectedFence = String(record?.fence);
    try {
      await admin(`ClaimAdminService/${method}`, { consumer, eventId, expectedFence, expectedState, reason: "a test", ...extra });
    } catch (error) {
      // The lease monitor may write IN_DOUBT between the two calls.
      if ((await rpc.lookup({ consumer, eventId })).record?.state === record?.state) throw error;
      await operatorAction(method, consumer, eventId, extra);
    }
  };
  const subject = (): Subject => ({
    rpc,
    prefix: `s${String(++subjects)}-`,
    declare: (name, policy) =>
      admin("TenantAdminService/PutConsumer", { name, policy: policyJson(policy), change: { reason: "a test" } }),
    expireShortLease: async () => { await sleep(1050); },
    resolveDone: (consumer, eventId, body) =>
      operatorAction("ResolveClaim", consumer, eventId, {
        resolution: "RESOLUTION_COMPLETE",
        completion: { outcome: "OUTCOME_SUCCEEDED", result: btoa(body) },
      }),
    resolveRetry: (consumer, eventId) => operatorAction("ResolveClaim", consumer, eventId, { resolution: "RESOLUTION_RETRY" }),
    forget: (consumer, eventId) => operatorAction("ForgetClaim", consumer, eventId, {}),
  });
  return { server, subject };
}

/** Converts a policy to the API's JSON form. */
function policyJson(p: ConsumerPolicy): Record<string, unknown> {
  const seconds = (ms: number | undefined): string | undefined => (ms === undefined ? undefined : `${String(ms / 1000)}s`);
  return {
    onLeaseLoss: p.hold === true ? "ON_LEASE_LOSS_HOLD" : undefined,
    onUnavailable: p.onUnavailable === undefined ? undefined : `ON_UNAVAILABLE_${p.onUnavailable}`,
    acceptHoldFailOpen: p.acceptHoldFailOpen,
    redeliveryWindow: seconds(p.windowMs),
    retention: seconds(p.retentionMs),
    leaseDefault: seconds(p.leaseMs),
    leaseMax: seconds(p.leaseMaxMs),
    holdMax: seconds(p.holdMaxMs),
    attemptsMax: p.attemptsMax,
    resultBytesMax: p.resultBytesMax,
    digestRequired: p.digestRequired,
    acceptNoCommonScheme: p.acceptNoCommonScheme,
    sliding: p.sliding,
    onTooOld: p.grantTooOld === true ? "ON_TOO_OLD_GRANT" : undefined,
    eventTimeRequired: p.eventTimeRequired,
  };
}
