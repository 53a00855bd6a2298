/** An in-memory server for tests of handlers: no program, no network, and a clock that the test moves. */

import { create } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import type { Completion, EventRecord } from "../event.js";
import { Failure } from "../failure.js";
import { ClaimService, LookupResponseSchema } from "../gen/warifu/v1/claim_pb.js";
import { readLookup } from "../reply.js";
import { sha256Hex } from "../sha256.js";
import { utf8 } from "../text.js";
import type { ServerClock, TestClock } from "./clock.js";
import { newClock } from "./clock.js";
import { consumerLimit, isConsumer } from "./edge.js";
import type { Fault, Running } from "./link.js";
import { Link } from "./link.js";
import type { ConsumerPolicy, InForce } from "./policy.js";
import { policyOf } from "./policy.js";
import { protocolVersion, recordReply } from "./reply.js";
import { inDoubt } from "./rules/claims.js";
import type { Entry, Found, Kept, Micros } from "./rules/record.js";
import { effective, overdue } from "./rules/record.js";
import { forgotten, resolvedDone, resolvedRetry } from "./rules/verbs.js";
import { serviceOf } from "./service.js";
import { Store } from "./store.js";

/** What a server begins with. */
export interface MemoryServerOptions {
  /** Where the server's clock begins. By default at the client's time. */
  readonly start?: Date;
}

/**
 * Starts an in-memory server with one tenant. It decides as the real one does, and both pass
 * the same tests; it is not durable, charges no quotas, keeps no journal of its own, and adds
 * no jitter to what it tells callers to wait. Nothing has to be stopped.
 *
 * ```ts
 * const server = createMemoryServer();
 * server.consumer("billing", { hold: true });
 * await using client = server.client();
 *
 * server.loseReplies(1, "complete"); // it was applied; nobody hears of it
 * server.unavailable(2);             // nothing was applied
 * server.slow(1, 60_000);            // of the client's clock
 * const down = server.unavailable(0);    // until down.end()
 * const outage = server.storeOutage();   // the server is there, its store is not
 * server.restart();                  // what was acknowledged is still there:
 * server.crash();                    // also when nothing had time to stop
 *
 * server.clock.advance(31_000);      // leases lapse
 * server.resolveDone("billing", "42");   // what an operator rules
 * server.lookup("billing", "42");    // what the server keeps
 * server.requests("claim");          // how often it was asked
 * ```
 *
 * Leases, expiry and retention follow the server's clock. Time-outs, pauses before resends and
 * heartbeats follow the client's, which is the process's: use the fake timers of your test
 * runner, which everything here follows.
 */
export function createMemoryServer(options: MemoryServerOptions = {}): MemoryServer {
  return new MemoryServer(options);
}

/** See `createMemoryServer`. It is the way of all clients to it, too. */
export class MemoryServer extends Link {
  /** The only time that leases and retention follow. */
  readonly clock: TestClock;
  private readonly time: ServerClock;
  private readonly store: Store;
  private readonly policies = new Map<string, InForce>();
  private readonly outages: Fault[] = [];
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
   * Declares a consumer, or gives a declared one another policy, which holds for events that
   * are new from now on. Throws a TypeError for a name that no request may have, and one that
   * names every rule the policy breaks.
   */
  consumer(name: string, policy: ConsumerPolicy): void {
    if (!isConsumer(name)) throw new TypeError(`warifu: consumer "${name}" must be ${consumerLimit}`);
    this.policies.set(name, policyOf(policy, true, this.policies.get(name), this.store.now()));
  }

  /**
   * A way of its own to the server, for clients of which something is to befall that others
   * are spared: a worker that is cut off, for one. What befalls the server befalls its clients
   * too.
   */
  newLink(): Link {
    return new Link(this.apiKey, () => this.running, this);
  }

  /**
   * Takes the server's store away until the fault is ended: the server is there, and answers
   * claims as the consumer's policy says, UNPROTECTED or unavailable. Nothing is applied
   * meanwhile.
   */
  storeOutage(): Fault {
    const { store } = this;
    const before = store.denied;
    const back = store.away();
    let hits: number | undefined;
    const outage: Fault = {
      end: () => {
        if (hits === undefined) back();
        hits ??= store.denied - before;
      },
      get hits() {
        return hits ?? store.denied - before;
      },
    };
    this.outages.push(outage);
    return outage;
  }

  /** Ends all faults of this link and outages of the store. */
  override heal(): void {
    super.heal();
    for (const outage of this.outages.splice(0)) outage.end();
  }

  /** How many claims wait for another attempt to end, right now. */
  get waiting(): number {
    return this.store.watched;
  }

  /** Starts the server anew over the same store. Who waits for another attempt is answered; leases and all else go on. */
  restart(): void {
    this.running.end(false);
    this.running = this.start();
  }

  /** Kills the server and starts it anew: calls under way lose their replies, whether or not they were applied. */
  crash(): void {
    this.running.end(true);
    this.running = this.start();
  }

  /** What the server keeps of an event. No fault befalls it, and it is not among `requests`. */
  lookup(consumer: string, eventId: string): EventRecord {
    const record = recordReply({ consumer, eventId }, this.seen(consumer, eventId), this.store.now());
    const read = readLookup(consumer, eventId, create(LookupResponseSchema, { record, protocolVersion }));
    if (read instanceof Failure) throw read.error();
    return read;
  }

  /**
   * Rules, as an operator does, that the effect of an event that is in doubt has happened:
   * duplicates are answered with `done` from now on. Throws where that is not allowed, as the
   * other rulings do.
   */
  resolveDone(consumer: string, eventId: string, done: Completion = {}): void {
    this.rule("resolve", consumer, eventId, (found, now) => resolvedDone(found, keptOf(done), now));
  }

  /**
   * Rules, as an operator does, that the effect of an event that is in doubt or in progress has
   * not happened: the next claim is granted.
   */
  resolveRetry(consumer: string, eventId: string): void {
    this.rule("resolve", consumer, eventId, resolvedRetry);
  }

  /**
   * Drops content and result of an event, as an operator does who wants it to run again: the
   * next claim is granted, with a larger fence.
   */
  forget(consumer: string, eventId: string): void {
    this.rule("forget", consumer, eventId, forgotten);
  }

  private rule(verb: string, consumer: string, eventId: string, change: (found: Found, now: Micros) => Entry | undefined): void {
    this.seen(consumer, eventId);
    this.store.change({ consumer, eventId }, (found, now) => {
      const entry = change(found, now);
      if (entry !== undefined) return { entry };
      throw new Error(`warifu: ${verb} ${eventId} of ${consumer}, which is ${effective(found, now)}: not allowed there`);
    });
  }

  /** The record as an operator meets it: the lease monitor has been there before. */
  private seen(consumer: string, eventId: string): Found {
    const monitored = (found: Found, now: Micros): { entry: Found } => ({
      entry: found !== undefined && overdue(found, now) ? inDoubt(found, now) : found,
    });
    return this.store.change({ consumer, eventId }, monitored).entry;
  }

  private policyOf(consumer: string): InForce {
    return this.policies.get(consumer) ?? policyOf({}, false, undefined, 0);
  }

  private start(): Running & { readonly end: (crashed: boolean) => void } {
    const stopping = new AbortController();
    let dead = false;
    const service = serviceOf({
      apiKey: this.apiKey,
      clock: this.time,
      store: this.store,
      policy: (consumer) => this.policyOf(consumer),
      stopping: stopping.signal,
      finding: (run) => this.finding(run),
    });
    return {
      transport: createRouterTransport((router) => { router.service(ClaimService, service); }),
      dead: () => dead,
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

function keptOf({ outcome = "SUCCEEDED", body = "", contentType = "", metadata = {} }: Completion): Kept {
  const bytes = typeof body === "string" ? utf8(body) : body;
  const sorted = Object.entries(metadata).sort(([a], [b]) => (a < b ? -1 : 1));
  return { outcome, contentType, omitted: "NONE", body: bytes, sum: sha256Hex(bytes), metadata: sorted };
}
