/** The scripted handler of the conformance servers, shared by all frameworks. See sdk/go/idemhttp/conformance. */

import { gzipSync } from "node:zlib";
import type { Client } from "../../src/client.js";
import { createScheme } from "../../src/digest/index.js";
import type { IdempotencyOptions } from "../../src/http/options.js";
import { compositeKey, headerKey, idOnly, jsonContent, pointerKey, rawContent, type RequestView } from "../../src/http/public-api.js";
import { reject, retryable } from "../../src/do/handler-error.js";
import { createReceiver, githubWebhook, type Receiver, shopifyWebhook, standardWebhook, stripeWebhook } from "../../src/webhook.js";
import { secrets } from "./senders.js";

/** The instructions in a request's X-Script header. A `gate` is a named point where the handler waits until the test opens it. */
interface Instructions {
  readonly status?: number;
  readonly headers?: Readonly<Record<string, readonly string[]>>;
  readonly body?: string;
  readonly parts?: readonly string[];
  readonly flush?: boolean;
  readonly repeat?: number;
  readonly declare?: boolean;
  readonly gate?: string;
  readonly release?: boolean;
  readonly fail?: boolean;
  readonly throw?: string;
  readonly error?: number;
  readonly gzip?: boolean;
}

/** What the handler does. */
export interface Plan {
  readonly status: number;
  readonly headers: Readonly<Record<string, readonly string[]>>;
  readonly parts: readonly Buffer[];
  readonly flush: boolean;
  /** An error to throw instead of responding. */
  readonly error: (Error & { readonly statusCode: number }) | undefined;
  readonly throwAfter: boolean;
  readonly release: boolean;
  readonly fail: boolean;
  /** Waits at the gate after the first part is sent. */
  readonly afterFirst: () => Promise<void>;
}

interface Gate {
  readonly entered: Promise<void>;
  readonly opened: Promise<void>;
  enter(): void;
  open(): void;
}

function deferred(): [promise: Promise<void>, resolve: () => void] {
  let resolve: () => void = () => undefined;
  const promise = new Promise<void>((r) => {
    resolve = r;
  });
  return [promise, resolve];
}

export const text = (value: unknown): string => (typeof value === "string" ? value : "");

/** Counts handler runs, and holds the gates at which handlers wait. */
export class Script {
  private readonly runs = new Map<string, number>();
  private readonly gates = new Map<string, Gate>();

  /** Turns a request's instructions into a plan. */
  async plan(header: (name: string) => unknown, path: string, body: string): Promise<Plan> {
    const account = text(header("x-account"));
    // Cast: the Go server refuses unknown fields.
    const instructions = JSON.parse(text(header("x-script")) || "{}") as Instructions;
    const run = (this.runs.get(`${account} ${path}`) ?? 0) + 1;
    this.runs.set(`${account} ${path}`, run);
    const gate = (): Promise<void> => this.pass(instructions.gate);
    if (instructions.flush !== true) await gate();
    const fill = (part: string): Buffer => {
      const filled = part.replaceAll("{run}", String(run)).replaceAll("{body}", body);
      const bytes = Buffer.from(filled.replaceAll("{encodings}", text(header("accept-encoding"))));
      return instructions.gzip === true ? gzipSync(bytes) : bytes;
    };
    const parts = [
      ...(instructions.parts ?? []), ...(instructions.body ? [instructions.body.repeat(instructions.repeat ?? 1)] : []),
    ].map(fill);
    const length = parts.reduce((n, part) => n + Buffer.byteLength(part), 0);
    return {
      status: instructions.status ?? 200,
      headers: {
        "Content-Type": ["text/plain; charset=utf-8"],
        ...instructions.headers,
        ...(instructions.gzip === true ? { "Content-Encoding": ["gzip"] } : {}),
        ...(instructions.declare === true ? { "Content-Length": [String(length)] } : {}),
      },
      parts,
      error: instructions.error === undefined ? undefined : Object.assign(
        new Error("failed"), { statusCode: instructions.error },
      ),
      throwAfter: instructions.throw === "after",
      flush: instructions.flush ?? false,
      release: instructions.release ?? false,
      fail: instructions.fail ?? false,
      afterFirst: instructions.flush === true ? gate : () => Promise.resolve(),
    };
  }

  async deliver(script: string | undefined): Promise<void> {
    const instructions = JSON.parse(script ?? "{}") as Instructions; // cast: as above
    await this.pass(instructions.gate);
    if (instructions.throw === "reject") throw reject();
    if (instructions.throw === "retryable") throw retryable(new Error("told to"));
    if (instructions.throw !== undefined) throw new Error("told to");
  }

  gate(name: string): Gate {
    const known = this.gates.get(name);
    if (known !== undefined) return known;
    const [entered, enter] = deferred();
    const [opened, open] = deferred();
    const gate: Gate = { entered, opened, enter, open };
    this.gates.set(name, gate);
    return gate;
  }

  private async pass(name: string | undefined): Promise<void> {
    if (name === undefined) return;
    this.gate(name).enter();
    await this.gate(name).opened;
  }
}

const order = createScheme({ schema: "order", version: 1, exclude: ["/sent_at"] });

/** The configurations, by the first segment of the path. */
export function mounts<R>(
  client: Client,
  account: (request: R) => string,
  url: (request: R) => string,
): (readonly [name: string, options: IdempotencyOptions<R>])[] {
  const base: IdempotencyOptions<R> = { backend: client, consumer: "conformance", principal: account };
  const all: Record<string, IdempotencyOptions<R>> = {
    plain: base,
    twice: base,
    raw: { ...base, fingerprint: rawContent(), path: (request) => url(request).replace(/^.*\/raw\//, "/plain/") },
    statuses: { ...base, finalStatuses: [409, 501], retryStatuses: [404, 503] },
    optional: { ...base, optional: true },
    release: { ...base, serverErrors: "RELEASE" },
    replay: { ...base, serverErrors: "REPLAY" },
    small: { ...base, requestBytesMax: 16, responseBytesMax: 10 },
    canonical: { ...base, fingerprint: jsonContent(order) },
    inbody: { ...base, key: pointerKey("/id"), optional: true },
    composite: { ...base, key: compositeKey<R>(headerKey("X-Shop"), pointerKey("/id")) },
    deny: { ...base, denyHeaders: ["x-request-id"] },
    allow: { ...base, allowHeaders: ["content-type"] },
    waits: { ...base, waitMs: 20_000 },
    named: { ...base, replayedHeader: "Idempotency-Replayed", problemBase: "https://example.com/#" },
    stripe: { ...base, stripe: true },
    old: { ...base, time: () => new Date(1_000_000_000_000) },
  };
  return [...Object.entries(all), ["twice", base]];
}

/** The receivers, by the first segment of the path. */
export function receivers(client: Client, script: Script): (readonly [name: string, receiver: Receiver])[] {
  const byShop = { id: pointerKey("/id"), sender: (request: RequestView) => request.lines("X-Shop")[0] ?? "" };
  const all = {
    hooks: byShop,
    idonly: { ...byShop, fingerprint: idOnly() },
    "signed-stripe": stripeWebhook(secrets.current, secrets.previous),
    "signed-github": githubWebhook(secrets.current, secrets.previous),
    "signed-shopify": shopifyWebhook(secrets.current, secrets.previous),
    "signed-standard": standardWebhook(secrets.current, secrets.previous),
  };
  return Object.entries(all).map(([name, options]) => [name, createReceiver({
    ...options,
    backend: client,
    consumer: "conformance-hooks",
    handle: (delivery) => script.deliver(delivery.request.lines("X-Script")[0]),
  })]);
}
