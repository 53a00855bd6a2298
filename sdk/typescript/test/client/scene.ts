/** A client of a server in memory, and whatever goes wrong between the two. */

import { create, toBinary } from "@bufbuild/protobuf";
import type { DescMessage, MessageShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, vi } from "vitest";
import type { Claim, Client, ClientOptions, ProtectedGrant, WarifuEvent } from "../../src/index.js";
import { createClient, WarifuError } from "../../src/index.js";
import type { BatchClaimRequest, ClaimRequest, ReconcileRequest } from "../../src/gen/warifu/v1/claim_pb.js";
import { ErrorInfoSchema, Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { MemoryServer } from "../../src/testing/memory-server.js";
import { createMemoryServer } from "../../src/testing/memory-server.js";

/** The server's lease when nobody asks for another. */
export const leaseMs = 30_000;

/** A request under way; `hang` is for one that is never answered. */
export interface Request {
  readonly name: string;
  readonly message: unknown;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | undefined;
  hang(): Promise<never>;
}

export class Scene {
  readonly server: MemoryServer = createMemoryServer();
  readonly client: Client;
  readonly warned: string[] = [];
  /** All requests but the background ones, GetPolicy and Reconcile. */
  readonly requests: Request[] = [];
  /** Before the server hears of it. */
  before: (r: Request) => Promise<void> | void = () => undefined;
  /** After it was applied. */
  after: (r: Request) => Promise<void> | void = () => undefined;
  /** Changes a reply on its way. */
  edit: (reply: unknown, name: string) => void = () => undefined;
  policy: (r: Request) => Promise<void> | void = () => undefined;
  /** Runs before each Reconcile request. */
  reconcile: (request: ReconcileRequest) => void = () => undefined;
  reconciles = 0;

  constructor(options: ClientOptions = {}) {
    this.server.clock.run();
    const { transport, apiKey } = this.server;
    this.client = createClient({
      apiKey,
      logger: { debug: () => undefined, warn: (message) => this.warned.push(message) },
      ...options,
      transport: {
        ...transport,
        unary: async (method, signal, timeoutMs, header, input, values) => {
          const message = create<DescMessage>(method.input, input);
          const r: Request = { name: method.name, message, signal, timeoutMs, hang: () => hang(signal, timeoutMs) };
          if (method.name === "GetPolicy") await this.policy(r);
          else if (method.name === "Reconcile") {
            this.reconciles++;
            this.reconcile(message as ReconcileRequest);
          } else {
            this.requests.push(r);
            await this.before(r);
          }
          const reply = await transport.unary(method, signal, timeoutMs, header, input, values);
          if (method.name !== "GetPolicy" && method.name !== "Reconcile") {
            await this.after(r);
            this.edit(reply.message, method.name);
          }
          return reply;
        },
      },
    });
  }

  count(name: string): number {
    return this.requests.filter((r) => r.name === name).length;
  }

  /** The attempt IDs that claims came with. */
  get attempts(): string[] {
    return this.claims.map((c) => c.attemptId);
  }

  /** All claims that were sent. */
  get claims(): ClaimRequest[] {
    return this.requests.flatMap((r) => {
      // What a request of that name carries.
      if (r.name === "BatchClaim") return (r.message as BatchClaimRequest).items;
      return r.name === "Claim" ? [r.message as ClaimRequest] : [];
    });
  }

  state(id: string): string {
    return this.server.lookup("billing", id).state;
  }

  async granted(id: string, options?: Parameters<Client["claim"]>[1]): Promise<ProtectedGrant> {
    return grantOf(await this.client.claim(event(id), options));
  }
}

export function event(id: string): WarifuEvent {
  return { consumer: "billing", id };
}

export function grantOf(claim: Claim): ProtectedGrant {
  if (claim.decision !== "GRANTED") throw new Error(claim.decision);
  return claim.grant;
}

/** Never answers; ends with the caller's patience, as transports do. */
function hang(signal: AbortSignal | undefined, timeoutMs: number | undefined): Promise<never> {
  return new Promise((_, reject) => {
    const timer = setTimeout(() => { reject(new ConnectError("the operation timed out", Code.DeadlineExceeded)); }, timeoutMs);
    signal?.addEventListener("abort", () => {
      clearTimeout(timer);
      reject(ConnectError.from(signal.reason, Code.Canceled));
    });
  });
}

/** An error of the server. */
export function refusal(
  reason: Reason,
  info: Partial<MessageShape<typeof ErrorInfoSchema>> = {},
  code: Code = Code.Unavailable,
): ConnectError {
  const { notApplied = false, retryAfter, requestId = "req-1" } = info;
  const value = create(ErrorInfoSchema, { reason, notApplied, requestId, ...(retryAfter !== undefined && { retryAfter }) });
  const error = new ConnectError("told by the server", code);
  error.details.push({ type: ErrorInfoSchema.typeName, value: toBinary(ErrorInfoSchema, value) }); // as it is received
  return error;
}

export function unavailable(notApplied: boolean): ConnectError {
  return refusal(Reason.STORE_UNAVAILABLE, { notApplied });
}

/** Fails the first `n` times. */
export function failing(n: number, error: () => Error): () => void {
  let left = n;
  return () => {
    if (left-- > 0) throw error();
  };
}

/** Lets everything happen that needs no time. */
export function settle(): Promise<unknown> {
  return vi.advanceTimersByTimeAsync(0);
}

/** What the work threw, after as much time as it took. */
export async function thrown(work: Promise<unknown>): Promise<WarifuError> {
  const error = await ended(work.then(() => new Error("it did not throw"), (e: unknown) => e));
  if (error instanceof WarifuError) return error;
  throw error;
}

/** Waits for work in simulated time. */
export async function ended<T>(work: Promise<T>, mostMs = 600_000): Promise<T> {
  const none = Symbol();
  let result: T | typeof none = none;
  const done = work.then((r) => (result = r));
  done.catch(() => undefined);
  for (let ms = 0; ms <= mostMs && result === none; ms += 50) {
    const failed = await Promise.race([done.then(() => undefined, (e: unknown) => ({ e })), vi.advanceTimersByTimeAsync(50)]);
    if (typeof failed === "object" && "e" in failed) throw failed.e;
  }
  if (result === none) throw new Error("it goes on");
  return result;
}

/** Compares some fields of an error. */
export function like(facts: Partial<WarifuError>): unknown {
  return expect.objectContaining(facts);
}
