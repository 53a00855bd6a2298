/** An in-memory server for testing handlers. It needs no executable or network, and the test controls its clock. */

import { create } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import type { Completion, EventRecord } from "../api/event.js";
import { isName, nameLimit } from "../api/validate.js";
import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";
import { ClaimService, LookupResponseSchema } from "../gen/warifu/v1/claim_pb.js";
import { Failure } from "../transport/errors.js";
import { readLookup } from "../transport/response.js";
import { type ServerClock, type TestClock, newClock } from "./clock.js";
import { type Fault, type Running, Link } from "./network-link.js";
import { type ActivePolicy, type ConsumerPolicy, policyOf } from "./policy.js";
import { protocolVersion, recordReply } from "./response.js";
import { inDoubt } from "./rules/claims.js";
import { forgotten, resolvedDone, resolvedRetry } from "./rules/operator-actions.js";
import { type Entry, type Found, type Micros, type StoredResult, effectiveState, overdue } from "./rules/record.js";
import { serviceOf } from "./service.js";
import { StepCrashes } from "./step-crashes.js";
import { Store } from "./store.js";

/** Options for `createMemoryServer`. */
export interface MemoryServerOptions {
  /** The initial time of the server's clock. Default: the client's time. */
  readonly start?: Date;
}

/**
 * Creates an in-memory server with one tenant. It makes the same decisions as the real server, and both pass the
 * same tests. It is not durable, enforces no quotas, keeps no journal and adds no jitter to retry delays. You do not
 * need to stop it.
 *
 * ```ts
 * const server = createMemoryServer();
 * server.consumer("billing", { hold: true });
 * await using client = server.client();
 *
 * server.loseReplies(1, "complete");   // applies the request and drops the response
 * server.unavailable(2);               // fails two requests without applying them
 * server.slow(1, 60_000);              // delays a response, by the client's clock
 * const down = server.unavailable(0);  // lasts until down.end()
 * const outage = server.storeOutage(); // the server is up, but its store is down
 * server.restart();                    // acknowledged writes survive a restart
 * server.crash();                      // and a crash
 * server.crashAfterStep("charge");     // cuts a handler off after that step
 *
 * server.clock.advance(31_000);        // leases expire
 * server.resolveDone("billing", "42"); // resolves an in-doubt event as an operator would
 * server.lookup("billing", "42");      // reads the event's record
 * server.requests("claim");            // counts requests
 * ```
 *
 * Lease expiry and record expiry use the server's clock. Timeouts, backoff and lease renewals use the process's
 * clock, which you can control with your test runner's fake timers.
 *
 * The server validates worker names and trace IDs, but does not keep them.
 */
export function createMemoryServer(options: MemoryServerOptions = {}): MemoryServer {
  return new MemoryServer(options);
}

/** An in-memory server. It is also a `Link`: the simulated network that its clients share. See `createMemoryServer`. */
export class MemoryServer extends Link {
  /** The clock that controls lease expiry and record expiry. */
  readonly clock: TestClock;
  private readonly time: ServerClock;
  private readonly store: Store;
  private readonly policies = new Map<string, ActivePolicy>();
  private readonly outages: Fault[] = [];
  private readonly crashes = new StepCrashes();
  private readonly findings = new Map<string, string>();
  private running: Running & { readonly end: (crashed: boolean) => void };

  /** Use `createMemoryServer`. */
  constructor(options: MemoryServerOptions) {
    super("wf_test_memory", () => this.running);
    this.time = newClock(options.start ?? new Date(), () => { this.store.wake(); });
    this.clock = this.time;
    this.store = new Store(this.time);
    this.running = this.start();
  }

  /**
   * Declares a consumer or replaces its policy. The policy applies to new events.
   *
   * @throws TypeError if the name or the policy is invalid. It lists every rule that the policy breaks.
   */
  consumer(name: string, policy: ConsumerPolicy): void {
    if (!isName(name)) throw new TypeError(`warifu: consumer "${name}" must be ${nameLimit}`);
    this.policies.set(name, policyOf(policy, true, this.policies.get(name), this.store.now()));
  }

  /**
   * Creates a separate link, so that faults can affect only some clients, for example to partition one worker.
   * Faults on the server still affect the link's clients.
   */
  newLink(): Link {
    return new Link(this.apiKey, () => this.running, this);
  }

  /**
   * Makes the store unavailable until the fault ends. The server stays up and applies nothing. Claims return
   * UNPROTECTED or fail as unavailable, according to the consumer's policy.
   */
  storeOutage(): Fault {
    const { store } = this;
    const before = store.failedCalls;
    const restore = store.startOutage();
    let hits: number | undefined;
    const outage: Fault = {
      end: () => {
        if (hits === undefined) restore();
        hits ??= store.failedCalls - before;
      },
      get hits() {
        return hits ?? store.failedCalls - before;
      },
    };
    this.outages.push(outage);
    return outage;
  }

  /**
   * Makes the next handler that finishes the named step lose its grant, as if its worker had died. The step's result is
   * saved, and nothing after it. The step throws LEASE_LOST, and later steps do not run.
   *
   * The lease is left to expire. Advance `clock` past it, and deliver the event again.
   */
  crashAfterStep(name: string): Fault {
    return this.crashes.plan(name);
  }

  /** Ends all faults on this link, all store outages, and all crashes that have not happened yet. */
  override heal(): void {
    super.heal();
    this.crashes.heal();
    for (const outage of this.outages.splice(0)) outage.end();
  }

  /** The number of claims that are currently waiting for another attempt to finish. */
  get waiting(): number {
    return this.store.waiting;
  }

  /** Restarts the server with the same store. Waiting claims get a response. Leases and records are unaffected. */
  restart(): void {
    this.running.end(false);
    this.running = this.start();
  }

  /** Kills and restarts the server. Calls in flight lose their responses, whether or not they were applied. */
  crash(): void {
    this.running.end(true);
    this.running = this.start();
  }

  /** Returns an event's record. Faults do not affect this method, and `requests` does not count it. */
  lookup(consumer: string, eventId: string): EventRecord {
    const record = recordReply({ consumer, eventId }, this.readMonitored(consumer, eventId), this.store.now());
    const read = readLookup(consumer, eventId, create(LookupResponseSchema, { record, protocolVersion }));
    if (read instanceof Failure) throw read.error();
    return read;
  }

  /**
   * Resolves an in-doubt event as completed, as an operator would. Duplicates then receive `done`. Like
   * `resolveRetry` and `forget`, it throws if the event's state does not allow the operation. While a step is open, it
   * needs `skipSteps`, because the later steps then never run.
   */
  resolveDone(consumer: string, eventId: string, done: Completion = {}, options: { readonly skipSteps?: boolean } = {}): void {
    const skipSteps = options.skipSteps === true;
    this.applyAction("resolve", consumer, eventId, (found, now) => resolvedDone(found, storedResultOf(done), now, skipSteps));
  }

  /**
   * Resolves an unfinished event as having had no effect, as an operator would. This clears its crashes and its retry
   * schedule, so the next claim is granted. Open steps run again, and finished ones do not.
   */
  resolveRetry(consumer: string, eventId: string): void {
    this.applyAction("resolve", consumer, eventId, resolvedRetry);
  }

  /**
   * Drops an event's content and result so that it can run again, as an operator would. The next claim is granted
   * with a larger fencing token.
   */
  forget(consumer: string, eventId: string): void {
    this.applyAction("forget", consumer, eventId, forgotten);
  }

  private applyAction(
    action: string,
    consumer: string,
    eventId: string,
    change: (found: Found, now: Micros) => Entry | undefined,
  ): void {
    this.readMonitored(consumer, eventId);
    this.store.change({ consumer, eventId }, (found, now) => {
      const entry = change(found, now);
      if (entry !== undefined) return { entry };
      throw new Error(`warifu: cannot ${action} ${eventId} of ${consumer}: not allowed in state ${effectiveState(found, now)}`);
    });
  }

  /** Reads a record. It first puts an overdue lease in doubt, as the real server's lease monitor would have done. */
  private readMonitored(consumer: string, eventId: string): Found {
    if (typeof eventId !== "string") throw new TypeError("warifu: the event ID must be a string"); // for untyped callers
    const monitored = (found: Found, now: Micros): { entry: Found } => ({
      entry: found !== undefined && overdue(found, now) ? inDoubt(found, now) : found,
    });
    return this.store.change({ consumer, eventId }, monitored).entry;
  }

  private policyOf(consumer: string): ActivePolicy {
    return this.policies.get(consumer) ?? policyOf({}, false, undefined, 0);
  }

  private start(): Running & { readonly end: (crashed: boolean) => void } {
    const stopping = new AbortController();
    let dead = false;
    const service = serviceOf({
      apiKey: this.apiKey,
      clock: this.time,
      store: this.store,
      crashes: this.crashes,
      policy: (consumer) => this.policyOf(consumer),
      stopping: stopping.signal,
      finding: (run) => this.finding(run),
    });
    return {
      transport: createRouterTransport((router) => { router.service(ClaimService, service); }),
      crashed: () => dead,
      end: (crashed) => {
        dead = crashed;
        stopping.abort();
      },
    };
  }

  private finding(run: string): string {
    const id = this.findings.get(run) ?? `finding-${String(this.findings.size + 1)}`;
    this.findings.set(run, id);
    return id;
  }
}

function storedResultOf({ outcome = "SUCCEEDED", body = "", contentType = "", metadata = {} }: Completion): StoredResult {
  const bytes = typeof body === "string" ? utf8(body) : body;
  const sorted = Object.entries(metadata).sort(([a], [b]) => (a < b ? -1 : 1));
  return { outcome, contentType, omitted: "NONE", body: bytes, sum: sha256Hex(bytes), metadata: sorted };
}
