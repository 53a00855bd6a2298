/**
 * The policies of the consumers that are claimed for. Each is asked for behind the
 * claims, holding up none, and again as often as the server says, so that a change
 * reaches the client within that time.
 */

import { backoff, leaseClock, sleep } from "../runtime/clock.js";
import type { Core } from "../retry/call-runner.js";
import type { OnUnavailable } from "../api/error.js";
import { Failure, distrust, failedCall, type Try } from "../transport/errors.js";
import * as pb from "../gen/warifu/v1/claim_pb.js";
import type { GetPolicyResponse } from "../gen/warifu/v1/claim_wire.js";
import type { FailurePolicy, Policy } from "../api/policy.js";
import { checkVersion } from "../transport/response.js";
import type { Scope } from "../runtime/call-scope.js";
import { ended, inTime } from "../runtime/call-scope.js";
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
const askAgainMinMs = 1000;
/** How long a policy is used when the server does not say, and the bounds of what it says. */
const refreshDefaultMs = 30_000;
const refreshMinMs = 1000;
const refreshMaxMs = 3_600_000;

/** What is known of one consumer's policy. */
export interface Known {
  /** It was claimed for since it was last looked at. */
  used: boolean;
  /** The last policy that came, or the client's own and why it holds. */
  policy: Policy;
  failure: Failure | undefined;
  /** Resolves when the first question was answered or failed. */
  readonly first: Promise<void>;
  asked: boolean;
  failures: number;
}

/**
 * The stricter of what the client and the consumer say, where AS_DECLARED is to have said
 * nothing: of the consumer, that its policy was never learned. It is pure.
 */
export function effective(client: FailurePolicy, consumer: FailurePolicy): OnUnavailable {
  if (client === "FAIL_CLOSED" || consumer === "FAIL_CLOSED") return "FAIL_CLOSED";
  return client === "FAIL_OPEN" || consumer === "FAIL_OPEN" ? "FAIL_OPEN" : "FAIL_CLOSED";
}

/** All of a client's. */
export class Policies {
  readonly #known = new Map<string, Known>();
  /** The client's own failure policy. */
  readonly own: FailurePolicy;

  readonly #core: Core;

  constructor(core: Core) {
    this.#core = core;
    this.own = core.config.failurePolicy;
  }

  /** Notes that a consumer is claimed for. It waits for nothing. Undefined when there are too many. */
  use(consumer: string): Known | undefined {
    const k = this.#known.get(consumer);
    if (k === undefined) return this.#add(consumer);
    k.used = true;
    return k;
  }

  #add(consumer: string): Known | undefined {
    if (this.#known.size >= consumersMax) return undefined;
    const k: Known = {
      used: true,
      policy: this.#unknown(consumer),
      failure: undefined,
      first: Promise.resolve().then(async () => {
        const pauseMs = await this.#refresh(consumer, k);
        k.asked = true;
        this.#core.background(this.#keep(consumer, k, pauseMs));
      }),
      asked: false,
      failures: 0,
    };
    this.#known.set(consumer, k);
    this.#core.background(k.first);
    return k;
  }

  /** Asks for one consumer's policy as long as the consumer is claimed for. */
  async #keep(consumer: string, k: Known, firstMs: number): Promise<void> {
    let usedAt = leaseClock();
    let pauseMs = firstMs;
    while (await sleep(pauseMs, this.#core.life.signal, true)) {
      if (k.used) usedAt = leaseClock();
      k.used = false;
      if (leaseClock() - usedAt >= idleMs) {
        this.#known.delete(consumer);
        return;
      }
      pauseMs = await this.#refresh(consumer, k);
    }
  }

  /**
   * Asks once and returns when to ask again. The last known policy holds while nobody can
   * be asked; who is told no knows nothing any more.
   */
  async #refresh(consumer: string, k: Known): Promise<number> {
    const answer = await this.#ask(consumer, this.#core.life.signal);
    if (!(answer instanceof Failure)) {
      k.failures = 0;
      k.policy = answer.policy;
      k.failure = undefined;
      return jittered(answer.refreshMs, Math.random());
    }
    if (k.failures === 0 && !this.#core.life.signal.aborted) {
      this.#core.config.logger.warn("warifu: cannot load a policy", { consumer, error: answer.error() });
    }
    if (!answer.open || k.policy.version === "") {
      const { onUnavailable } = k.policy;
      const none = this.#unknown(consumer);
      // Who was told to be closed, and is told nothing any more, stays closed.
      k.policy = { ...none, onUnavailable: effective(none.onUnavailable, onUnavailable) };
      k.failure = answer;
      if (answer.open) answer.onUnavailable = k.policy.onUnavailable;
    }
    const pauseMs = backoff(askAgainMinMs, refreshDefaultMs, k.failures);
    k.failures++;
    return jittered(pauseMs, Math.random());
  }

  /** Makes one try. */
  async #ask(consumer: string, signal: AbortSignal | undefined): Promise<Try<Learned>> {
    let answer: Try<Learned>;
    try {
      const options = { timeoutMs: this.#core.config.tryTimeoutMs, ...(signal !== undefined && { signal }) };
      answer = readPolicy(consumer, await this.#core.rpc.getPolicy({ consumer }, options));
    } catch (error) {
      answer = failedCall("policy", error);
    }
    if (answer instanceof Failure) {
      answer.notApplied = true; // there was nothing to apply
      return answer;
    }
    const { policy, refreshMs } = answer;
    return { policy: { ...policy, onUnavailable: effective(this.own, policy.onUnavailable) }, refreshMs };
  }

  /**
   * Waits for the first answer, unless it is there: then it is also had by a caller whose
   * scope has ended.
   */
  async get(scope: Scope, consumer: string): Promise<Try<Policy>> {
    const k = this.use(consumer);
    if (k === undefined) {
      const answer = await this.#ask(consumer, scope.signal);
      if (!(answer instanceof Failure)) return answer.policy;
      return scope.signal?.aborted === true ? ended(scope, "policy", false) : answer;
    }
    if (!k.asked && !(await inTime(k.first, scope.signal))) return ended(scope, "policy", false);
    return k.failure ?? { ...k.policy }; // a copy: claims go by the other one
  }

  /**
   * A consumer may turn out to be FAIL_OPEN: nothing is known of its policy yet. Who was
   * refused it is not told later either.
   */
  learning(k: Known | undefined): boolean {
    if (k === undefined || this.own === "FAIL_CLOSED") return false;
    return k.policy.version === "" && (k.failure?.open ?? true);
  }

  /**
   * `inForce` for who found that nobody can be asked. A client that is open by itself
   * first has the answer to its question, or knows that there is none: the two were asked
   * side by side, and one that is about to learn that a consumer is closed could still
   * have been told.
   */
  async settled(scope: Scope, consumer: string, k: Known | undefined): Promise<Policy> {
    if (k !== undefined && !k.asked && this.own === "FAIL_OPEN") await inTime(k.first, scope.signal);
    return this.inForce(consumer, k);
  }

  /** The policy in force as far as it is known now, for what `use` returned. */
  inForce(consumer: string, k: Known | undefined): Policy {
    return k?.policy ?? this.#unknown(consumer);
  }

  /** The policy of a consumer of whom nothing was learned. */
  #unknown(consumer: string): Policy {
    return { ...unknownPolicy, consumer, onUnavailable: effective(this.own, "AS_DECLARED") };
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

interface Learned {
  readonly policy: Policy;
  readonly refreshMs: number;
}

function readPolicy(consumer: string, r: GetPolicyResponse): Try<Learned> {
  const fault = checkVersion("policy", r.protocolVersion);
  if (fault !== undefined) return fault;
  if (r.consumer !== consumer) return distrust("policy", "the policy is for another consumer");
  const m = r.policy;
  if (m === undefined || r.version === "") return distrust("policy", "the policy is missing");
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
function jittered(ms: number, spread: number): number {
  return ms - ms * refreshJitter * ((1 + spread) / 2);
}
