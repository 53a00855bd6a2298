/**
 * The policies of the consumers that are claimed for. Each is asked for behind the
 * claims, holding up none, and again as often as the server says, so that a change
 * reaches the client within that time.
 */

import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import type { CallRunner } from "../retry/call-runner.js";
import type { OnUnavailable } from "../api/error.js";
import { Failure, invalidResponse, rpcError, type Try } from "../transport/errors.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import type { GetPolicyResponse } from "../gen/warifu/v1/claim_wire.js";
import type { FailurePolicy, Policy } from "../api/policy.js";
import { checkVersion } from "../transport/response.js";
import type { Scope } from "../runtime/call-scope.js";
import { abortFailure, waitUnlessAborted } from "../runtime/call-scope.js";
import { msOf } from "../encoding/time.js";

/** How many consumers' policies are kept and refreshed. */
const consumersMax = 256;
/**
 * How long one is kept without a claim for its consumer: long enough that one who is
 * seldom claimed for has a policy when it is needed.
 */
const idleMs = 3_600_000;
/**
 * A policy is asked for again when all of its time but this share or half of it has
 * passed. The rest is for the answer to come in.
 */
const refreshJitter = 0.25;
/** The first pause after a failure; each one is twice the one before, up to the default. */
const retryMinMs = 1000;
/** How long a policy is used when the server does not say, and the bounds of what it says. */
const refreshDefaultMs = 30_000;
const refreshMinMs = 1000;
const refreshMaxMs = 3_600_000;

/** What is known of one consumer's policy. */
export interface CachedPolicy {
  /** It was claimed for since it was last looked at. */
  used: boolean;
  /** The last policy that came, or the client's own and why it holds. */
  policy: Policy;
  failure: Failure | undefined;
  /** Resolves when the first question was answered or failed. */
  readonly firstLoad: Promise<void>;
  attempted: boolean;
  failures: number;
}

/**
 * The stricter of what the client and the consumer say, where AS_DECLARED is to have said
 * nothing: of the consumer, that its policy was never learned. It is pure.
 */
export function stricterPolicy(client: FailurePolicy, consumer: FailurePolicy): OnUnavailable {
  if (client === "FAIL_CLOSED" || consumer === "FAIL_CLOSED") return "FAIL_CLOSED";
  return client === "FAIL_OPEN" || consumer === "FAIL_OPEN" ? "FAIL_OPEN" : "FAIL_CLOSED";
}

/** All of a client's. */
export class PolicyCache {
  readonly #entries = new Map<string, CachedPolicy>();
  /** The client's own failure policy. */
  readonly clientPolicy: FailurePolicy;

  readonly #runner: CallRunner;

  constructor(runner: CallRunner) {
    this.#runner = runner;
    this.clientPolicy = runner.config.failurePolicy;
  }

  /** Notes that a consumer is claimed for. It waits for nothing. Undefined when there are too many. */
  use(consumer: string): CachedPolicy | undefined {
    const entry = this.#entries.get(consumer);
    if (entry === undefined) return this.#add(consumer);
    entry.used = true;
    return entry;
  }

  #add(consumer: string): CachedPolicy | undefined {
    if (this.#entries.size >= consumersMax) return undefined;
    const entry: CachedPolicy = {
      used: true,
      policy: this.#fallback(consumer),
      failure: undefined,
      firstLoad: Promise.resolve().then(async () => {
        const delayMs = await this.#refresh(consumer, entry);
        entry.attempted = true;
        this.#runner.background(this.#refreshLoop(consumer, entry, delayMs));
      }),
      attempted: false,
      failures: 0,
    };
    this.#entries.set(consumer, entry);
    this.#runner.background(entry.firstLoad);
    return entry;
  }

  /** Asks for one consumer's policy as long as the consumer is claimed for. */
  async #refreshLoop(consumer: string, entry: CachedPolicy, firstMs: number): Promise<void> {
    let usedAt = leaseClock();
    let delayMs = firstMs;
    while (await sleep(delayMs, this.#runner.closing.signal, true)) {
      if (entry.used) usedAt = leaseClock();
      entry.used = false;
      if (leaseClock() - usedAt >= idleMs) {
        this.#entries.delete(consumer);
        return;
      }
      delayMs = await this.#refresh(consumer, entry);
    }
  }

  /**
   * Asks once and returns when to ask again. The last known policy holds while nobody can
   * be asked; who is told no knows nothing any more.
   */
  async #refresh(consumer: string, entry: CachedPolicy): Promise<number> {
    const result = await this.#fetch(consumer, this.#runner.closing.signal);
    if (!(result instanceof Failure)) {
      entry.failures = 0;
      entry.policy = result.policy;
      entry.failure = undefined;
      return jittered(result.refreshMs, Math.random());
    }
    if (entry.failures === 0 && !this.#runner.closing.signal.aborted) {
      this.#runner.config.logger.warn("warifu: cannot load a policy", { consumer, error: result.error() });
    }
    if (!result.indeterminate || entry.policy.version === "") {
      const { onUnavailable } = entry.policy;
      const fallback = this.#fallback(consumer);
      // Who was told to be closed, and is told nothing any more, stays closed.
      entry.policy = { ...fallback, onUnavailable: stricterPolicy(fallback.onUnavailable, onUnavailable) };
      entry.failure = result;
      if (result.indeterminate) result.onUnavailable = entry.policy.onUnavailable;
    }
    const delayMs = backoff(retryMinMs, refreshDefaultMs, entry.failures);
    entry.failures++;
    return jittered(delayMs, Math.random());
  }

  /** Makes one try. */
  async #fetch(consumer: string, signal: AbortSignal | undefined): Promise<Try<LoadedPolicy>> {
    let result: Try<LoadedPolicy>;
    try {
      const options = { timeoutMs: this.#runner.config.tryTimeoutMs, ...(signal !== undefined && { signal }) };
      result = readPolicy(consumer, await this.#runner.rpc.getPolicy({ consumer }, options));
    } catch (error) {
      result = rpcError("policy", error);
    }
    if (result instanceof Failure) {
      result.notApplied = true; // there was nothing to apply
      return result;
    }
    const { policy, refreshMs } = result;
    return { policy: { ...policy, onUnavailable: stricterPolicy(this.clientPolicy, policy.onUnavailable) }, refreshMs };
  }

  /**
   * Waits for the first answer, unless it is there: then it is also had by a caller whose
   * scope has ended.
   */
  async get(scope: Scope, consumer: string): Promise<Try<Policy>> {
    const entry = this.use(consumer);
    if (entry === undefined) {
      const result = await this.#fetch(consumer, scope.signal);
      if (!(result instanceof Failure)) return result.policy;
      return scope.signal?.aborted === true ? abortFailure(scope, "policy", false) : result;
    }
    if (!entry.attempted && !(await waitUnlessAborted(entry.firstLoad, scope.signal))) return abortFailure(scope, "policy", false);
    return entry.failure ?? { ...entry.policy }; // a copy: claims go by the other one
  }

  /**
   * A consumer may turn out to be FAIL_OPEN: nothing is known of its policy yet. Who was
   * refused it is not told later either.
   */
  mayFailOpen(entry: CachedPolicy | undefined): boolean {
    if (entry === undefined || this.clientPolicy === "FAIL_CLOSED") return false;
    return entry.policy.version === "" && (entry.failure?.indeterminate ?? true);
  }

  /**
   * `inForce` for who found that nobody can be asked. A client that is open by itself
   * first has the answer to its question, or knows that there is none: the two were asked
   * side by side, and one that is about to learn that a consumer is closed could still
   * have been told.
   */
  async afterFirstLoad(scope: Scope, consumer: string, entry: CachedPolicy | undefined): Promise<Policy> {
    if (entry !== undefined && !entry.attempted && this.clientPolicy === "FAIL_OPEN") await waitUnlessAborted(entry.firstLoad, scope.signal);
    return this.current(consumer, entry);
  }

  /** The policy in force as far as it is known now, for what `use` returned. */
  current(consumer: string, entry: CachedPolicy | undefined): Policy {
    return entry?.policy ?? this.#fallback(consumer);
  }

  /** The policy of a consumer of whom nothing was learned. */
  #fallback(consumer: string): Policy {
    return { ...unknownPolicy, consumer, onUnavailable: stricterPolicy(this.clientPolicy, "AS_DECLARED") };
  }
}

const unknownPolicy: Omit<Policy, "consumer" | "onUnavailable"> = {
  version: "",
  declared: false,
  hold: true,
  leaseDefaultMs: 0,
  leaseMaxMs: 0,
  holdMaxMs: 0,
  windowMs: 0,
  retentionMs: 0,
  attemptsMax: 0,
  resultBytesMax: 0,
  digestRequired: false,
  acceptNoCommonScheme: false,
};

interface LoadedPolicy {
  readonly policy: Policy;
  readonly refreshMs: number;
}

function readPolicy(consumer: string, r: GetPolicyResponse): Try<LoadedPolicy> {
  const failure = checkVersion("policy", r.protocolVersion);
  if (failure !== undefined) return failure;
  if (r.consumer !== consumer) return invalidResponse("policy", "the policy is for another consumer");
  const m = r.policy;
  if (m === undefined || r.version === "") return invalidResponse("policy", "the policy is missing");
  const policy: Policy = {
    consumer,
    version: r.version,
    declared: r.declared,
    // What this client does not know is taken for the stricter of what it does.
    onUnavailable: m.onUnavailable === pb.OnUnavailable.FAIL_OPEN ? "FAIL_OPEN" : "FAIL_CLOSED",
    hold: m.onLeaseLoss !== pb.OnLeaseLoss.REGRANT,
    leaseDefaultMs: msOf(m.leaseDefault),
    leaseMaxMs: msOf(m.leaseMax),
    holdMaxMs: msOf(m.holdMax),
    windowMs: msOf(m.redeliveryWindow),
    retentionMs: msOf(m.retention),
    attemptsMax: m.attemptsMax,
    resultBytesMax: m.resultBytesMax,
    digestRequired: m.digestRequired,
    acceptNoCommonScheme: m.acceptNoCommonScheme,
  };
  const refreshMs = r.refreshAfter === undefined ? refreshDefaultMs : msOf(r.refreshAfter);
  return { policy, refreshMs: Math.min(Math.max(refreshMs, refreshMinMs), refreshMaxMs) };
}

/** Less a share of it, for a spread in [0,1): never more than `ms`, and never all of it. It is pure. */
function jittered(ms: number, jitter: number): number {
  return ms - ms * refreshJitter * ((1 + jitter) / 2);
}
