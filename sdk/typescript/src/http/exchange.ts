/** One request and its response, whatever the framework. */

import type { Completion, Grant, Result, WarifuEvent } from "../api/event.js";
import { reject, retryable, findMark } from "../do/handler-error.js";
import { messageOf, wellFormed } from "../encoding/text.js";
import { traceIdOf } from "../tracing/traceparent.js";
import { type Bytes, copyOf } from "./bytes.js";
import { canonicalForm } from "./canonical-form.js";
import { decodeFor } from "./encoding.js";
import { expose, type HeaderLines, set } from "./headers.js";
import type { Answer, Found, Host } from "./host.js";
import { holds, type Judgement, judge, Run } from "./judge.js";
import type { KeyFound, RequestView } from "./key.js";
import { type BodyRead, report, unread, type Unread } from "./unread.js";
import { headerExpires, type Reading } from "./options.js";
import { failureOf, type Problem, problemReply, problems, refusalOf, type Reply } from "./problem.js";
import { digestOf, doRelaxed, eventId, pathOf, queryOf, schemeForm } from "./scope.js";
import { completionOf, readStored, replayReply, type Response } from "./stored.js";

/** How long a handler is held up by a policy that is not known yet, in milliseconds. */
const expiryWaitMs = 1000;

/** The last run of the handler, and what came of it. */
interface LastRun {
  readonly run: Run;
  judgement: Judgement;
  response?: Response;
  thrown?: { readonly error: unknown };
}

export class Exchange<R> {
  /** Undefined as long as it was not read. */
  private body: Uint8Array | undefined;
  private event: WarifuEvent = { consumer: "", id: "" };
  private expires: Date | undefined;
  private last: LastRun | undefined;

  constructor(
    private readonly s: Reading<R>,
    private readonly view: RequestView,
    private readonly request: R,
    /** What stands in the response's head before the handler has begun. */
    private readonly before: HeaderLines,
  ) {}

  /**
   * Finds out whose request it is, and which. What needs no body comes first: who is
   * refused for it, or needs no key, has none taken into memory. `known` are the objects
   * that handlers know the request by.
   */
  async find(readBody: (max: number) => Promise<BodyRead>, ...known: readonly object[]): Promise<Found> {
    const { key: source, optional, requestBytesMax } = this.s;
    if (!this.s.methods.includes(this.view.method)) return { found: "PASS" };
    const inBody = source.needsBody;
    const perhaps = inBody && optional; // whose it is matters only where there is a key
    let key = inBody ? undefined : await source.extract(this.view, this.request, new Uint8Array());
    if (key !== undefined && key.found !== "KEY") return this.#withoutKey(key);
    let principal = perhaps ? "" : await this.principal();
    if (!perhaps && principal === "") return this.#refused(problems.callerUnknown);
    const body = await readBody(requestBytesMax);
    if (body.read === "READ_BEFORE" && key !== undefined) {
      this.event = await this.#eventOf(principal, key.key);
      if (this.alreadyHeld(known)) return { found: "PASS" }; // the outer middleware has compared the body
    }
    if (body.read !== "BODY") return this.#withoutBody(body.read);
    this.body = body.body;
    key ??= await source.extract(this.view, this.request, body.body);
    if (key.found !== "KEY") return this.#withoutKey(key);
    if (perhaps) principal = await this.principal();
    if (principal === "") return this.#refused(problems.callerUnknown);
    return this.#identify(principal, key.key, body.body, known);
  }

  #withoutKey(key: Exclude<KeyFound, { found: "KEY" }>): Found {
    if (key.found === "MISSING" && this.s.optional) return { found: "PASS" };
    return this.#refused(key.found === "MISSING" ? problems.keyMissing : problems.keyInvalid, key.detail);
  }

  #withoutBody(why: Unread): Found {
    const { problem, detail } = unread(this.s, why);
    return this.#refused(problem, detail);
  }

  #refused(p: Problem, detail = ""): Found {
    return { found: "REFUSED", reply: this.#refuse(p, detail) };
  }

  /** Empty when nobody knows. */
  private async principal(): Promise<string> {
    let error: unknown;
    try {
      const name = await this.s.principal(this.request);
      if (typeof name === "string" && wellFormed(name) && name !== "") return name;
    } catch (e) {
      error = e;
    }
    this.s.logger.warn("warifu: request has no principal", { consumer: this.s.consumer, error });
    return "";
  }

  /** Makes the event of the key. */
  async #identify(principal: string, key: string, body: Uint8Array, known: readonly object[]): Promise<Found> {
    const { s, view } = this;
    const path = this.path();
    let content: Uint8Array;
    try {
      content = await s.fingerprint.content(body, queryOf(view), this.request);
    } catch (error) {
      return this.#refused(problems.bodyInvalid, messageOf(error));
    }
    const form = s.defaultFingerprint ? canonicalForm(view, body) : undefined;
    const digests = [await digestOf(s.fingerprint.scheme, view.method, path, content)];
    if (form !== undefined) digests.push(await digestOf(schemeForm, view.method, path, form));
    const time = s.time?.(this.request, key);
    this.event = { ...(await this.#eventOf(principal, key, path)), digests, ...(time === undefined ? {} : { time }) };
    return this.alreadyHeld(known) ? { found: "PASS" } : { found: "EVENT" };
  }

  private path(): string {
    return this.s.path?.(this.request) ?? pathOf(this.view);
  }

  async #eventOf(principal: string, key: string, path = this.path()): Promise<WarifuEvent> {
    const { consumer, stripe } = this.s;
    return { consumer, id: await (stripe ? eventId(principal, "", "", key) : eventId(principal, this.view.method, path, key)) };
  }

  /** Whether the middleware is mounted twice, and the outer one has claimed the key. */
  alreadyHeld(known: readonly object[]): boolean {
    return known.some((request) => holds(request, this.event));
  }

  /** Asks the backend, and says what is to be sent. */
  async serve(host: Host): Promise<Answer> {
    // The client's leaving ends the call only until the handler has begun: from then on
    // only the loss of the lease does, which the backend adds.
    const call = new AbortController();
    const leave = (): void => {
      call.abort(host.client.reason);
    };
    if (host.client.aborted) leave();
    host.client.addEventListener("abort", leave, { once: true });
    const begin = (): boolean => {
      host.client.removeEventListener("abort", leave);
      return !call.signal.aborted;
    };
    try {
      const options = { ...this.s.claim, signal: call.signal, traceId: traceIdOf(this.view.lines("traceparent")[0]) };
      const { result } = await doRelaxed(this.event, (event) =>
        this.s.guarded.do(event, (grant, signal) => this.handle(host, begin, grant, signal), options));
      return result.decision === "DUPLICATE" ? await this.replay(result.stored) : this.#answer(result);
    } catch (error) {
      return this.failed(error, host.client.aborted);
    } finally {
      host.client.removeEventListener("abort", leave);
    }
  }

  /** Runs the handler, and judges. */
  private async handle(host: Host, begin: () => boolean, grant: Grant, signal: AbortSignal): Promise<Completion> {
    if (this.last !== undefined) {
      // A response that has been sent already cannot be taken back.
      if (!host.repeats || this.last.response?.streaming !== false) throw left(undefined);
    } else if (!begin()) {
      throw retryable(host.client.reason ?? new Error("client disconnected"));
    }
    const run = new Run(grant, signal);
    const last: LastRun = { run, judgement: "LEFT" };
    this.last = last;
    this.expires = grant.unprotected ? undefined : await this.#expiry(); // else nothing is remembered yet
    let response: Response;
    try {
      response = await host.run(run);
    } catch (error) {
      last.thrown = { error };
      throw left(error);
    }
    last.response = response;
    // A transaction, which has no attempt ID, must not commit half of the handler's work.
    if (response.interrupted === true && grant.attemptId === "" && !grant.unprotected) run.failed ??= { error: undefined };
    last.judgement = run.judge(response.status, this.s);
    if (last.judgement === "RELEASED") throw retryable(new Error("warifu: the key was released"));
    if (last.judgement === "LEFT") throw left(run.failed?.error);
    const { completion, left: lost } = completionOf(this.s, response, this.expires);
    if (lost.length > 0) {
      this.s.logger.warn("warifu: response headers are too long to store", { consumer: this.s.consumer, names: lost });
    }
    if (last.judgement === "REJECTED") throw reject(completion);
    return completion;
  }

  /** Until when a request that is granted now is remembered at least; undefined when the backend does not know. */
  async #expiry(): Promise<Date | undefined> {
    try {
      const policy = await this.s.backend.policy?.(this.s.consumer, { timeoutMs: expiryWaitMs });
      return policy !== undefined && policy.retentionMs > 0 ? new Date(Date.now() + policy.retentionMs) : undefined;
    } catch {
      return undefined;
    }
  }

  #answer(result: Exclude<Result, { decision: "DUPLICATE" }>): Answer {
    if (result.decision !== "GRANTED" && result.decision !== "UNPROTECTED") {
      const { problem, afterMs } = refusalOf(result);
      return { send: "REPLY", reply: this.#refuse(problem, "", afterMs) };
    }
    // What is not to be stored was thrown, and a backend that swallows that has stored something else.
    const outcome = this.last?.judgement === "STORED" ? "SUCCEEDED" : this.last?.judgement === "REJECTED" ? "REJECTED" : "";
    if (result.stored.outcome === outcome) return { send: "OWN" };
    return this.#unknown(undefined);
  }

  private failed(error: unknown, clientLeft: boolean): Answer {
    const { last } = this;
    if (last === undefined) {
      const { problem, afterMs } = failureOf(error);
      if (!clientLeft) this.log(problem, error); // else it is the client that ended it
      return { send: "REPLY", reply: this.#refuse(problem, "", afterMs) };
    }
    if (last.thrown !== undefined) return { send: "THROW", error: last.thrown.error };
    const { judgement, response } = last;
    const told = judgement === "RELEASED" || (judgement === "LEFT" && (response?.status ?? 0) >= 400);
    return told ? { send: "OWN" } : this.#unknown(error);
  }

  /** No success is told that is not stored. */
  #unknown(error: unknown): Answer {
    this.log(problems.outcomeUnknown, error);
    if (this.last?.response?.streaming === true) return { send: "CUT" };
    return { send: "REPLY", reply: this.#refuse(problems.outcomeUnknown, "", failureOf(error).afterMs) };
  }

  /** What an earlier try left. */
  private async replay(stored: Parameters<typeof readStored>[1]): Promise<Answer> {
    if (this.last?.response?.streaming === true) return { send: "CUT" }; // it cannot be put behind this one's head
    const headers = this.head();
    set(headers, this.s.replayedHeader, "true");
    let p = readStored(this.s, stored);
    if (p.fault !== "") this.log(problems.internal, new Error(p.fault));
    if (p.status === 0) {
      // Done, without a word of how it was answered.
      if (stored.outcome !== "SUCCEEDED" || p.fault !== "" || stored.omitted === "UNPROTECTED") {
        return { send: "REPLY", reply: this.#refuse(problems.responseGone, "", 0, headers) };
      }
      const type: HeaderLines = new Map(stored.contentType === "" ? [] : [["Content-Type", [stored.contentType]]]);
      p = { ...p, status: 200, headers: type };
    }
    if (this.s.stripe && p.status >= 500) set(headers, "Stripe-Should-Retry", "false"); // it would be the same again
    const reply = replayReply(await decodeFor(this.view, p), headers, (h) => {
      this.#address(h);
      setExpires(h, p.expires);
    });
    return { send: "REPLY", reply };
  }

  #refuse(p: Problem, detail = "", afterMs = 0, headers = this.head()): Reply {
    this.#address(headers);
    return problemReply(p, { base: this.s.problemBase, stripe: this.s.stripe, detail, afterMs }, headers);
  }

  private head(): HeaderLines {
    return new Map(this.before);
  }

  /** Adds the middleware's headers to a handler's response. */
  own(headers: HeaderLines, status: number): void {
    headers.delete(this.s.replayedHeader); // on replays only, whoever set it
    this.#address(headers);
    const judgement = this.last?.run.judge(status, this.s) ?? judge(status, this.s);
    if (judgement === "STORED" || judgement === "REJECTED") setExpires(headers, this.expires);
  }

  /** Adds what every response has: which key it is for, and that scripts of other origins may read the headers. */
  #address(headers: HeaderLines): void {
    const { header } = this.s.key;
    const [line, ...more] = header === "" ? [] : this.view.lines(header);
    if (line !== undefined && more.length === 0) set(headers, header, line.trim());
    expose(headers, this.s.expose);
  }

  /** A copy of the body, for a handler to read; undefined when it was not read. */
  bodyCopy(): Bytes | undefined {
    return this.body === undefined ? undefined : copyOf(this.body);
  }

  private log(p: Problem, error: unknown): void {
    report(this.s, p, error);
  }
}

/** The error for the backend of a handler that does not say what happened. A verdict within it would be another event's. */
function left(cause: unknown): Error {
  const why = cause === undefined || findMark(cause) !== undefined ? {} : { cause };
  return new Error("warifu: the handler's outcome is unknown", why);
}

function setExpires(headers: HeaderLines, at: Date | undefined): void {
  if (at !== undefined) set(headers, headerExpires, at.toUTCString());
}

