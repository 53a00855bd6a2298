/** A client connected to a memory server, with hooks that inject faults between them. */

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

/** The server's default lease. */
export const leaseMs = 30_000;

/** A request in flight. `hang` never responds, and rejects on timeout or abort. */
export interface Request {
  readonly name: string;
  readonly message: unknown;
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | undefined;
  hang(): Promise<never>;
}

export class Harness {
  readonly server: MemoryServer = createMemoryServer();
  readonly client: Client;
  readonly warnings: string[] = [];
  /** All requests but the background ones, GetPolicy and Reconcile. */
  readonly requests: Request[] = [];
  /** Runs before a request reaches the server. If it throws, nothing is applied. */
  beforeRequest: (r: Request) => Promise<void> | void = () => undefined;
  /** Runs after a request is applied. If it throws, the response is lost. */
  afterRequest: (r: Request) => Promise<void> | void = () => undefined;
  /** Modifies a response before the client sees it. */
  editReply: (reply: unknown, name: string) => void = () => undefined;
  /** Runs before each GetPolicy request. */
  beforePolicy: (r: Request) => Promise<void> | void = () => undefined;
  /** Runs before each Reconcile request. */
  beforeReconcile: (request: ReconcileRequest) => void = () => undefined;
  reconciles = 0;

  constructor(options: ClientOptions = {}) {
    this.server.clock.run();
    const { transport, apiKey } = this.server;
    this.client = createClient({
      apiKey,
      logger: { debug: () => undefined, warn: (message) => this.warnings.push(message) },
      ...options,
      transport: {
        ...transport,
        unary: async (method, signal, timeoutMs, header, input, values) => {
          const message = create<DescMessage>(method.input, input);
          const r: Request = { name: method.name, message, signal, timeoutMs, hang: () => hang(signal, timeoutMs) };
          if (method.name === "GetPolicy") await this.beforePolicy(r);
          else if (method.name === "Reconcile") {
            this.reconciles++;
            this.beforeReconcile(message as ReconcileRequest);
          } else {
            this.requests.push(r);
            await this.beforeRequest(r);
          }
          const reply = await transport.unary(method, signal, timeoutMs, header, input, values);
          if (method.name !== "GetPolicy" && method.name !== "Reconcile") {
            await this.afterRequest(r);
            this.editReply(reply.message, method.name);
          }
          return reply;
        },
      },
    });
  }

  requestCount(name: string): number {
    return this.requests.filter((r) => r.name === name).length;
  }

  /** The attempt ID of each claim that was sent. */
  get attemptIds(): string[] {
    return this.claims.map((c) => c.attemptId);
  }

  /** All claims that were sent. */
  get claims(): ClaimRequest[] {
    return this.requests.flatMap((r) => {
      // The method name determines the message's type.
      if (r.name === "BatchClaim") return (r.message as BatchClaimRequest).items;
      return r.name === "Claim" ? [r.message as ClaimRequest] : [];
    });
  }

  state(id: string): string {
    return this.server.lookup("billing", id).state;
  }

  async claimGrant(id: string, options?: Parameters<Client["claim"]>[1]): Promise<ProtectedGrant> {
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

/** Rejects on timeout or abort, as a transport does when the server never responds. */
function hang(signal: AbortSignal | undefined, timeoutMs: number | undefined): Promise<never> {
  return new Promise((_, reject) => {
    const timer = setTimeout(() => { reject(new ConnectError("the operation timed out", Code.DeadlineExceeded)); }, timeoutMs);
    signal?.addEventListener("abort", () => {
      clearTimeout(timer);
      reject(ConnectError.from(signal.reason, Code.Canceled));
    });
  });
}

/** Returns an error as the server sends it. */
export function serverError(
  reason: Reason,
  info: Partial<MessageShape<typeof ErrorInfoSchema>> = {},
  code = Code.Unavailable,
): ConnectError {
  const { notApplied = false, retryAfter, requestId = "req-1" } = info;
  const value = create(ErrorInfoSchema, { reason, notApplied, requestId, ...(retryAfter !== undefined && { retryAfter }) });
  const error = new ConnectError("told by the server", code);
  error.details.push({ type: ErrorInfoSchema.typeName, value: toBinary(ErrorInfoSchema, value) }); // in its wire form
  return error;
}

export function unavailable(notApplied: boolean): ConnectError {
  return serverError(Reason.STORE_UNAVAILABLE, { notApplied });
}

/** Returns a hook that throws on its first `n` calls. */
export function failTimes(n: number, error: () => Error): () => void {
  let left = n;
  return () => {
    if (left-- > 0) throw error();
  };
}

/** Runs pending callbacks without advancing time. */
export function flushPending(): Promise<unknown> {
  return vi.advanceTimersByTimeAsync(0);
}

/** Advances fake time until `work` rejects, and returns its WarifuError. */
export async function errorFrom(work: Promise<unknown>): Promise<WarifuError> {
  const error = await runTimersUntil(work.then(() => new Error("expected an error, but the call succeeded"), (e: unknown) => e));
  if (error instanceof WarifuError) return error;
  throw error;
}

/** Advances fake time until `work` settles, for at most `limitMs`. */
export async function runTimersUntil<T>(work: Promise<T>, limitMs = 600_000): Promise<T> {
  const none = Symbol();
  let result = none as T | typeof none; // an annotation would be narrowed to `none`
  const done = work.then((r) => (result = r));
  done.catch(() => undefined);
  for (let ms = 0; ms <= limitMs && result === none; ms += 50) {
    const failed = await Promise.race([done.then(() => undefined, (e: unknown) => ({ e })), vi.advanceTimersByTimeAsync(50)]);
    if (typeof failed === "object" && "e" in failed) throw failed.e;
  }
  if (result === none) throw new Error("still pending after the time limit");
  return result;
}

/** Matches an object that has these fields. */
export function errorWith(fields: Partial<WarifuError>): unknown {
  return expect.objectContaining(fields);
}
