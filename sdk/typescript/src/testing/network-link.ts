/** A simulated network between clients and the in-memory server, with fault injection. */

import type { Transport } from "@connectrpc/connect";
import { Code, ConnectError } from "@connectrpc/connect";
import type { ClientOptions } from "../api/options.js";
import { type Client, createClient } from "../client.js";
import { sleep } from "../runtime/clock.js";
import { connectCaller } from "../transport/connect.js";
import { useConnect } from "../transport/rpc.js";

/**
 * An operation that clients send. One request carries up to 500 concurrent claims, completions or extensions, and a
 * fault affects all of them. "claim" includes `record`, and "extend" includes the lease renewals of `do`. Clients
 * send "policy" and "reconcile" in the background. "save" is a save of steps, or the consumer loop's report of a failed
 * attempt. That report can release the grant, so a fault on "release" affects saves too.
 */
export type Call = "claim" | "complete" | "extend" | "release" | "save" | "lookup" | "policy" | "reconcile";

const backgroundCalls: ReadonlySet<Call> = new Set(["policy", "reconcile"]);
const foregroundCalls: readonly Call[] = ["claim", "complete", "extend", "release", "save", "lookup"];
const callByMethod: Readonly<Record<string, Call>> = {
  Claim: "claim",
  BatchClaim: "claim",
  Complete: "complete",
  BatchComplete: "complete",
  Extend: "extend",
  Release: "release",
  Save: "save",
  Lookup: "lookup",
  GetPolicy: "policy",
  Reconcile: "reconcile",
};

/** An injected fault. */
export interface Fault {
  /** Ends the fault early. It does nothing if the fault has already ended. */
  end(): void;
  /**
   * The number of requests that the fault has affected, or of store calls for a store outage. Assert on it to check
   * that your test exercised the fault.
   */
  readonly hits: number;
}

/** One instance of the server, from its start until a restart or crash. */
export interface Running {
  readonly transport: Transport;
  /** Reports whether this instance has crashed, in which case its responses are lost. */
  readonly crashed: () => boolean;
}

/** The combined effect of faults on one request. */
interface FaultEffect {
  readonly unreachable: boolean;
  readonly lost: boolean;
  readonly delayMs: number;
}

interface FaultSpec extends FaultEffect {
  readonly calls: readonly Call[];
  /** The number of requests to affect, or 0 for no limit. */
  readonly times: number;
}

class LinkFault implements Fault {
  hits = 0;
  private ended = false;

  constructor(readonly spec: FaultSpec) {}

  end(): void {
    this.ended = true;
  }

  /** Reports whether the fault applies to this request, and counts the hit. */
  consume(call: Call): boolean {
    const { calls, times } = this.spec;
    const selected = calls.includes(call) || (call === "save" && calls.includes("release"));
    if (calls.length > 0 ? !selected : times > 0 && backgroundCalls.has(call)) return false;
    if (this.ended || (times > 0 && this.hits >= times)) return false;
    this.hits++;
    return true;
  }
}

/**
 * A simulated network path from clients to the server. Faults on a link affect only its clients. The server is
 * itself a link, whose faults affect all clients.
 */
export class Link {
  /** An in-process transport to the server, for any Connect client. Send `apiKey` as a bearer token. */
  readonly transport: Transport;
  private readonly sent = new Map<Call, number>();
  private readonly faults: LinkFault[] = [];

  constructor(
    /** The tenant's API key. */
    readonly apiKey: string,
    server: () => Running | undefined,
    private readonly outer?: Link,
  ) {
    useConnect(connectCaller); // clients would otherwise import it lazily, which fake timers cannot wait for
    this.transport = faultyTransport(server, (call) => this.effect(call));
  }

  /** Creates a client on this link. The test must close it. Call `heal` first if the client has pending work to send. */
  client(options: Omit<ClientOptions, "transport" | "url"> = {}): Client {
    return createClient({ apiKey: this.apiKey, ...options, transport: this.transport });
  }

  /**
   * Drops the responses to the next `n` requests after the server has applied them. If `n` is 0, the fault lasts
   * until you end it. `calls` selects the affected operations. By default all are affected, except that a positive
   * `n` skips "policy" and "reconcile".
   */
  loseReplies(n: number, ...calls: readonly Call[]): Fault {
    return this.add({ unreachable: false, lost: true, delayMs: 0, calls, times: n });
  }

  /** Fails the next `n` requests before they reach the server. See `loseReplies` for `n` and `calls`. */
  unavailable(n: number, ...calls: readonly Call[]): Fault {
    return this.add({ unreachable: true, lost: false, delayMs: 0, calls, times: n });
  }

  /**
   * Delays the responses to the next `n` requests by `ms` on the client's clock, or until the client gives up. The
   * server has already applied the requests. See `loseReplies` for `n` and `calls`.
   */
  slow(n: number, ms: number, ...calls: readonly Call[]): Fault {
    return this.add({ unreachable: false, lost: false, delayMs: ms, calls, times: n });
  }

  /**
   * Returns the number of requests sent on this link for the given operations, including failed ones. By default it
   * counts all operations except "policy" and "reconcile". Concurrent calls share a request.
   */
  requests(...calls: readonly Call[]): number {
    return (calls.length > 0 ? calls : foregroundCalls).reduce((sum, call) => sum + (this.sent.get(call) ?? 0), 0);
  }

  /** Ends all faults on this link, so that clients can send their pending work. */
  heal(): void {
    for (const fault of this.faults.splice(0)) fault.end();
  }

  private add(spec: FaultSpec): Fault {
    const fault = new LinkFault(spec);
    this.faults.push(fault);
    return fault;
  }

  /** Counts a request and applies the faults to it. A request that cannot reach the server skips the remaining faults. */
  private effect(call: Call): FaultEffect {
    this.sent.set(call, (this.sent.get(call) ?? 0) + 1);
    let effect: FaultEffect = { unreachable: false, lost: false, delayMs: 0 };
    for (const fault of this.faults) {
      if (!fault.consume(call)) continue;
      effect = combine(effect, fault.spec);
      if (effect.unreachable) return effect;
    }
    return this.outer === undefined ? effect : combine(effect, this.outer.effect(call));
  }
}

function combine(a: FaultEffect, b: FaultEffect): FaultEffect {
  return { unreachable: a.unreachable || b.unreachable, lost: a.lost || b.lost, delayMs: a.delayMs + b.delayMs };
}

function faultyTransport(server: () => Running | undefined, effectOf: (call: Call) => FaultEffect): Transport {
  return {
    unary: async (method, signal, timeoutMs, header, input, values) => {
      const call = callByMethod[method.name];
      if (call === undefined) throw new ConnectError(`unknown method: ${method.name}`, Code.Unimplemented);
      const effect = effectOf(call);
      const running = server();
      if (effect.unreachable || running === undefined) throw unreachable();
      const delayed = delay(effect.delayMs, signal, timeoutMs);
      delayed.catch(() => undefined); // it may reject before it is awaited
      try {
        const reply = await running.transport.unary(method, signal, timeoutMs, header, input, values);
        await delayed;
        if (effect.lost || running.crashed()) throw lost();
        return reply;
      } catch (error) {
        await delayed;
        throw effect.lost || running.crashed() ? lost() : error;
      }
    },
    stream: () => Promise.reject(new ConnectError("streaming is not supported", Code.Unimplemented)),
  };
}

/** Waits for `ms`. Rejects if the caller cancels or times out first. */
async function delay(ms: number, signal: AbortSignal | undefined, timeoutMs: number | undefined): Promise<void> {
  if (ms <= 0) return;
  const timesOut = timeoutMs !== undefined && timeoutMs > 0 && timeoutMs < ms;
  if (!(await sleep(timesOut ? timeoutMs : ms, signal))) throw ConnectError.from(signal?.reason, Code.Canceled);
  if (timesOut) throw new ConnectError("the response timed out", Code.DeadlineExceeded);
}

function unreachable(): ConnectError {
  const cause = Object.assign(new Error("connection refused"), { code: "ECONNREFUSED", syscall: "connect" });
  return new ConnectError("the server cannot be reached", Code.Unavailable, undefined, undefined, cause);
}

function lost(): ConnectError {
  const cause = Object.assign(new Error("the response was lost"), { code: "ECONNRESET", syscall: "read" });
  return new ConnectError("the response was lost", Code.Unavailable, undefined, undefined, cause);
}
