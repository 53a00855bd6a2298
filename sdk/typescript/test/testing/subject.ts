/** The two servers that have to answer alike, behind one interface. */

import { sleep } from "../../src/runtime/clock.js";
import { State } from "../../src/gen/warifu/v1/claim_pb.js";
import { type ConsumerPolicy, createMemoryServer } from "../../src/testing.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { type RawClient, rawClient, rawClientOver } from "./raw.js";

export interface Subject {
  readonly rpc: RawClient;
  /** What shares the server shares its events: names are made unique with it. */
  readonly prefix: string;
  declare(consumer: string, policy: ConsumerPolicy): Promise<void>;
  /** Lets a lease of one second lapse. */
  pass(): Promise<void>;
  resolveDone(consumer: string, eventId: string, body: string): Promise<void>;
  resolveRetry(consumer: string, eventId: string): Promise<void>;
  forget(consumer: string, eventId: string): Promise<void>;
}

let subjects = 0;

/** A server in memory, one for each test: they move its clock. `running`: it goes on as the real one's does. */
export function memorySubject(running = false): Subject {
  const server = createMemoryServer();
  if (running) server.clock.run();
  const now = Promise.resolve();
  return {
    rpc: rawClientOver(server.transport, server.apiKey),
    prefix: "",
    declare: (consumer, policy) => now.then(() => { server.consumer(consumer, policy); }),
    pass: () => now.then(() => { server.clock.advance(1000); }), // half open: at exactly its end the lease is over
    resolveDone: (consumer, eventId, body) => now.then(() => { server.resolveDone(consumer, eventId, { body }); }),
    resolveRetry: (consumer, eventId) => now.then(() => { server.resolveRetry(consumer, eventId); }),
    forget: (consumer, eventId) => now.then(() => { server.forget(consumer, eventId); }),
  };
}

/** A real server, one for all tests of a file. */
export async function realServer(): Promise<{ readonly server: DevServer; readonly subject: () => Subject }> {
  const server = await startDev();
  const rpc = rawClient(server.url, server.apiKey);
  const admin = async (method: string, body: unknown): Promise<void> => {
    const headers = { authorization: `Bearer ${server.apiKey}`, "content-type": "application/json" };
    const response = await fetch(`${server.url}/warifu.v1.${method}`, { method: "POST", headers, body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method}: ${await response.text()}`);
  };
  const rule = async (method: string, consumer: string, eventId: string, more: object): Promise<void> => {
    const { record } = await rpc.lookup({ consumer, eventId });
    const expectedState = `STATE_${State[record?.state ?? State.UNSPECIFIED]}`;
    const expectedFence = String(record?.fence);
    try {
      await admin(`ClaimAdminService/${method}`, { consumer, eventId, expectedFence, expectedState, reason: "a test", ...more });
    } catch (error) {
      // The lease monitor may write IN_DOUBT between the two calls.
      if ((await rpc.lookup({ consumer, eventId })).record?.state === record?.state) throw error;
      await rule(method, consumer, eventId, more);
    }
  };
  const subject = (): Subject => ({
    rpc,
    prefix: `s${String(++subjects)}-`,
    declare: (name, policy) =>
      admin("TenantAdminService/PutConsumer", { name, policy: declared(policy), change: { reason: "a test" } }),
    pass: async () => { await sleep(1050); },
    resolveDone: (consumer, eventId, body) =>
      rule("ResolveClaim", consumer, eventId, {
        resolution: "RESOLUTION_COMPLETE",
        completion: { outcome: "OUTCOME_SUCCEEDED", result: btoa(body) },
      }),
    resolveRetry: (consumer, eventId) => rule("ResolveClaim", consumer, eventId, { resolution: "RESOLUTION_RETRY" }),
    forget: (consumer, eventId) => rule("ForgetClaim", consumer, eventId, {}),
  });
  return { server, subject };
}

/** A policy as the API's JSON has it. */
function declared(p: ConsumerPolicy): Record<string, unknown> {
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
