/** Runs the cases of sdk/vectors/http.json against servers. */

import { readFileSync } from "node:fs";
import { Agent, type IncomingMessage, request } from "node:http";
import { gunzipSync } from "node:zlib";
import { expect } from "vitest";
import { vectorsFolder } from "../vectors.js";
import { type Signing, signatureHeaders } from "./senders.js";

interface Problem {
  readonly slug: string;
  readonly status: number;
  readonly title: string;
  readonly retry_after?: number;
}

interface Want {
  readonly status?: number;
  readonly body?: string;
  readonly length?: number;
  /** Whether Idempotent-Replayed is "true". Otherwise it must be absent. */
  readonly replayed?: boolean;
  /** Whether Idempotency-Expires is in the future. Otherwise it must be absent. */
  readonly expires?: boolean;
  readonly headers?: Readonly<Record<string, string>>;
  readonly absent?: readonly string[];
  readonly problem?: string;
  readonly problem_status?: number;
  readonly detail?: string;
  readonly base?: string;
  readonly error?: Readonly<Record<string, string>>;
  /** The delivery ID in a webhook receiver's problem document, which also reports that it is not accepted. */
  readonly delivery?: string;
  /** The response is truncated. */
  readonly cut?: boolean;
}

interface Step {
  /** Sends the request to the second server of an `across` case. */
  readonly at?: "other";
  readonly path?: string;
  readonly method?: string;
  readonly key?: string | readonly string[] | null;
  readonly account?: string;
  readonly shop?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly chunked?: boolean;
  /** Signs the request as a webhook sender does. "{id}" anywhere in the step is the delivery's ID. */
  readonly sign?: Signing;
  /** Instructions for the server's handler, which script.ts interprets. */
  readonly script?: Readonly<Record<string, unknown>>;
  readonly want?: Want;
  /** Starts a named request, and continues once its handler waits at its gate and the chunk `first` has arrived. */
  readonly begin?: string;
  readonly first?: string;
  /** Opens the gate of a started request, and checks its response. */
  readonly finish?: string;
  /** Disconnects a started request, and then opens its gate. */
  readonly leave?: string;
  /** Tags of the servers that skip the step, or of the only ones that run it. */
  readonly except?: readonly string[];
  readonly only?: readonly string[];
}

/** One case. */
export interface Case {
  readonly name: string;
  /** Whether the case runs against two servers that share their records. */
  readonly across?: boolean;
  /** Tags of servers that lack what the case needs. */
  readonly except?: readonly string[];
  readonly steps: readonly Step[];
}

const knownFields = {
  case: ["name", "across", "except", "steps"],
  step: [
    "at", "path", "method", "key", "account", "shop", "headers", "body", "chunked", "script", "want", "begin", "first",
    "finish", "leave", "except", "only", "sign",
  ],
  want: [
    "status", "body", "length", "replayed", "expires", "headers", "absent", "problem", "problem_status", "detail", "base",
    "error", "delivery", "cut",
  ],
} as const; // prettier-ignore

/** Loads the file, and fails on an unknown field. */
function load(): { readonly problems: readonly Problem[]; readonly cases: readonly Case[] } {
  const file = JSON.parse(readFileSync(new URL("http.json", vectorsFolder), "utf8")) as {
    format: number; problems: Problem[]; cases: Case[];
  }; // cast: its fields are checked below
  if (file.format !== 1) throw new Error("http.json: not of format 1");
  const check = (value: object, known: readonly string[], where: string): void => {
    const unknown = Object.keys(value).filter((field) => !known.includes(field));
    if (unknown.length > 0) throw new Error(`http.json: ${where}: unknown fields ${unknown.join(", ")}`);
  };
  for (const c of file.cases) {
    check(c, knownFields.case, c.name);
    for (const step of c.steps) {
      check(step, knownFields.step, c.name);
      check(step.want ?? {}, knownFields.want, c.name);
    }
  }
  return file;
}

export const { problems, cases } = load();

/** A server under test, and its name in the cases. */
export interface Subject {
  readonly name: string;
  readonly url: string;
}

interface Received {
  readonly status: number;
  readonly headers: IncomingMessage["headersDistinct"];
  readonly body: string;
  readonly whole: boolean;
}

interface StartedRequest {
  readonly subject: Subject;
  readonly gate: string;
  readonly got: Promise<Received>;
  leave(): void;
}

const extraTags: Readonly<Record<string, readonly string[]>> = {
  echo: ["go"],
  echo5: ["go"],
  gin: ["go"],
  proxy: ["go"],
  fetch: ["joined-headers"],
  "serverless-http": ["lambda", "joined-headers"],
  "fastify-lambda": ["lambda", "joined-headers"],
};

/** Whether one of the servers has one of the tags. A server's name is a tag too. */
export function tagged(names: readonly string[], tags: readonly string[] = []): boolean {
  return names.some((name) => [name, ...(extraTags[name] ?? [])].some((tag) => tags.includes(tag)));
}

const agent = new Agent({ keepAlive: true });

/** Closes the keep-alive connections. */
export function closeConnections(): void {
  agent.destroy();
}

/** Runs one case. `here` and `there` are the same server, unless the case is `across` two. */
export async function runCase(c: Case, here: Subject, there: Subject): Promise<void> {
  const unique = `${here.name}-${there.name}-${String(cases.indexOf(c))}`;
  const inFlight = new Map<string, StartedRequest>();
  for (const [i, step] of c.steps.entries()) {
    const subject = step.at === "other" ? there : here;
    const involved = c.across === true ? [here.name, there.name] : [here.name];
    if (tagged(involved, step.except)) continue;
    if (step.only !== undefined && !tagged([subject.name], step.only)) continue;
    const where = `${here.name} to ${there.name}: ${c.name}, step ${String(i)}`;
    await runStep(await signed(step, unique), subject, unique, inFlight, where);
  }
}

async function signed(template: Step, id: string): Promise<Step> {
  if (template.sign === undefined) return template;
  const step = JSON.parse(JSON.stringify(template).replaceAll("{id}", id)) as Step;
  const body = step.body ?? "";
  return { ...step, headers: await signatureHeaders(template.sign, id, body), body: template.sign.tamper ? `${body} ` : body };
}

async function runStep(
  step: Step, subject: Subject, unique: string, inFlight: Map<string, StartedRequest>, where: string,
): Promise<void> {
  const ended = inFlight.get(step.finish ?? step.leave ?? "");
  if (step.leave !== undefined && ended !== undefined) {
    ended.leave();
    await ended.got;
    await control(ended.subject, "open", ended.gate);
    return;
  }
  if (step.finish !== undefined && ended !== undefined) {
    await control(ended.subject, "open", ended.gate);
    checkResponse(step.want ?? {}, await ended.got, where);
    return;
  }
  if (step.begin === undefined) {
    checkResponse(step.want ?? {}, await send(step, subject, unique).got, where);
    return;
  }
  const gate = `${unique}-${step.begin}`;
  const started = send({ ...step, script: { ...step.script, gate } }, subject, unique);
  inFlight.set(step.begin, { subject, gate, ...started });
  await control(subject, "entered", gate);
  if (step.first !== undefined) expect(await started.first, where).toBe(step.first);
}

function send(
  step: Step, subject: Subject, unique: string,
): { got: Promise<Received>; first: Promise<string>; leave: () => void } {
  const { account = "acme", key = "k1", body = "", method = "POST" } = step;
  const headers: Record<string, string | string[]> = { "Content-Type": "text/plain", ...step.headers };
  if (account !== "") headers["X-Account"] = `${unique}-${account}`;
  if (step.shop !== undefined) headers["X-Shop"] = `${unique}-${step.shop}`;
  if (key !== null) headers["Idempotency-Key"] = typeof key === "string" ? key : [...key];
  if (step.script !== undefined) headers["X-Script"] = JSON.stringify(step.script).replace(/[\u0080-\uffff]/g, escape);
  if (step.chunked === true) headers["Transfer-Encoding"] = "chunked";
  else headers["Content-Length"] = String(Buffer.byteLength(body));
  const url = new URL(subject.url);
  const r = request({ host: url.hostname, port: url.port, path: step.path, method, headers, agent });
  let resolveFirst: (text: string) => void = () => undefined;
  const first = new Promise<string>((resolve) => { resolveFirst = resolve; });
  const got = new Promise<Received>((resolve) => {
    r.once("error", (error) => { resolve({ status: 0, headers: {}, body: error.message, whole: false }); });
    r.once("response", (message) => {
      const parts: Buffer[] = [];
      message.on("data", (part: Buffer) => {
        parts.push(part);
        resolveFirst(part.toString());
      });
      message.once("error", () => undefined).once("close", () => {
        const bytes = Buffer.concat(parts);
        const text = (message.headers["content-encoding"] === "gzip" ? gunzipSync(bytes) : bytes).toString();
        resolve({ status: message.statusCode ?? 0, headers: message.headersDistinct, body: text, whole: message.complete });
      });
    });
  });
  r.end(body);
  return { got, first, leave: () => { r.destroy(); } };
}

function escape(c: string): string {
  return `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`;
}

async function control(subject: Subject, what: "entered" | "open", gate: string): Promise<void> {
  const response = await fetch(`${subject.url}/${what}?gate=${gate}`);
  await response.arrayBuffer();
}

function checkResponse(want: Want, got: Received, where: string): void {
  if (want.cut === true) {
    expect(got.whole, `${where}: the response should be truncated`).toBe(false);
    return;
  }
  expect(got.whole, `${where}: the response was truncated: ${got.body}`).toBe(true);
  const header = (name: string): string | undefined => got.headers[name]?.join(", ");
  if (want.problem !== undefined) checkProblem(want, got, header, where);
  else expect(got.status, `${where}: ${got.body}`).toBe(want.status);
  if (want.body !== undefined) expect(got.body, where).toBe(want.body);
  if (want.length !== undefined) expect(got.body.length, where).toBe(want.length);
  expect(header("idempotent-replayed"), `${where}: replayed`).toBe(want.replayed === true ? "true" : undefined);
  if (want.expires === true || (want.delivery === undefined && ["in-flight", "key-reused"].includes(want.problem ?? ""))) {
    expect(header("idempotency-event-id"), where).toMatch(/^http\/v1\/[0-9a-f]{64}$/);
  }
  const expires = Date.parse(header("idempotency-expires") ?? "");
  expect(expires > Date.now(), `${where}: expires ${String(header("idempotency-expires"))}`).toBe(want.expires ?? false);
  for (const [name, value] of Object.entries(want.headers ?? {})) {
    expect(header(name)?.replace(/,(?! )/g, ", "), `${where}: ${name}`).toBe(value); // Lambda adapters join lines without a space
  }
  for (const name of want.absent ?? []) expect(header(name), `${where}: ${name}`).toBeUndefined();
}

const page = "https://github.com/warifu/warifu/blob/main/sdk/go/idemhttp/PROBLEMS.md#";

function checkProblem(want: Want, got: Received, header: (name: string) => string | undefined, where: string): void {
  const p = problems.find(({ slug }) => slug === want.problem);
  if (p === undefined) throw new Error(`${where}: no problem ${String(want.problem)}`);
  const status = want.problem_status ?? p.status;
  const type = (want.base ?? page) + p.slug;
  const eventId = header("idempotency-event-id");
  const document = {
    type,
    title: p.title,
    status,
    ...(want.detail === undefined ? {} : { detail: want.detail }),
    ...(eventId === undefined ? {} : { event_id: eventId }),
    ...(want.error === undefined ? {} : { error: want.error }),
    ...(want.delivery ? { id: want.delivery } : {}),
    ...(want.delivery === undefined ? {} : { accepted: false }),
  };
  expect(JSON.parse(got.body), where).toStrictEqual(document);
  expect(got.status, where).toBe(status);
  expect(header("content-type"), where).toBe("application/problem+json");
  expect(header("cache-control"), where).toBe("no-store");
  expect(header("link"), where).toBe(`<${type}>; rel="describedby"`);
  expect(Number(header("retry-after") ?? 0), where).toBeGreaterThanOrEqual(p.retry_after ?? 0);
  expect(header("retry-after") !== undefined, where).toBe(p.retry_after !== undefined);
}
