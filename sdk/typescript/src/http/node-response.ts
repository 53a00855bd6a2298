/** A response of Node's server, held back until it is stored. */

import type { ServerResponse } from "node:http";
import type { Readable } from "node:stream";
import { bodyAllowed, changed, fromNode, type HeaderLines, joined, set } from "./headers.js";
import { declaredLength, Held, holdMs, isStreamType } from "./held.js";
import { hideDisconnect, shadow } from "./node-disconnect.js";
import { type Done, doneIn, encodingIn, headerPairs, later, type Methods, methodsOf } from "./node-methods.js";
import { reasonOf, replaceHeaders } from "./node-reply.js";
import { NodeSender } from "./node-sender.js";
import { deferDestroy, onLateDestroy } from "./node-socket.js";
import type { ResponseLimits } from "./options.js";
import type { Reply } from "./problem.js";
import { abandonedStreamMs } from "./slow-client.js";
import type { Response } from "./stored.js";

/**
 * Stands between a handler and its response from the moment it is made. A client that is
 * gone stops nothing, because its response is stored for when it comes back: "close" is
 * told to the handler's side when the response is settled.
 */
export class NodeCapture {
  /** What the handler made; rejected when it breaks the connection off. */
  readonly made: Promise<Response>;
  private resolve: (made: Response) => void = () => undefined;
  private reject: (error: Error) => void = () => undefined;
  private readonly held: Held;
  private readonly server: Methods;
  private begun = false;
  private ended = false;
  private settled = false;
  /** The client is. */
  gone = false;
  private trailers = false;
  /** Something that was piped here has no end. */
  private sourceLost = false;
  private whenEnded: Done | undefined;
  /** The head as it was when the handler ended its response: what is set behind that was not stored. */
  private head: Head | undefined;
  /** The headers when streaming began, before outer middleware such as compression changed them. */
  private streamed: HeaderLines | undefined;
  private sender: NodeSender | undefined;
  private holdTimer: NodeJS.Timeout | undefined;
  private abandonTimer: NodeJS.Timeout | undefined;
  private finishDeferred = false;
  private readonly showDisconnect: () => void;
  private restoreSocket: () => void = () => undefined;

  /** `outer` are headers that others set; `own` adds the middleware's. */
  constructor(
    private readonly response: ServerResponse,
    requests: readonly object[],
    private readonly outer: HeaderLines,
    private readonly limits: ResponseLimits,
    private readonly own: (headers: HeaderLines, status: number) => void,
  ) {
    this.held = new Held(limits.responseBytesMax);
    this.made = new Promise((resolve, reject) => {
      this.resolve = resolve;
      this.reject = reject;
    });
    this.server = methodsOf(response);
    this.showDisconnect = hideDisconnect(response, requests);
    this.stand();
  }

  /** Takes the place of the response's methods. What others put over them later calls these. */
  private stand(): void {
    const { response, server } = this;
    // Casts: the methods have overloads for their optional arguments, which these read themselves.
    response.write = ((chunk: unknown, ...rest: unknown[]) =>
      this.settled ? server.write(chunk, ...rest) : this.write(chunk, encodingIn(rest), doneIn(rest))) as ServerResponse["write"];
    response.end = ((...all: unknown[]) => // cast: as above
      this.settled ? server.end(...all) : this.end(all)) as ServerResponse["end"];
    response.writeHead = (status: number, ...rest: unknown[]) =>
      this.settled || this.held.streaming ? server.writeHead(status, ...rest) : this.writeHead(status, rest);
    response.flushHeaders = () => {
      if (!this.streamIfOpen() && !this.gone) server.flushHeaders();
    };
    response.addTrailers = (trailers) => {
      this.trailers = true;
      server.addTrailers(trailers);
    };
    response.destroy = (error) => {
      if (!this.settled) this.breakOff(error ?? new Error("the handler destroyed its response"));
      return server.destroy(error);
    };
    response.emit = (event: string, ...args: unknown[]) => {
      if (this.settled) return server.emit(event, ...args);
      // HTTP/2 emits "finish" on a disconnect too.
      if (event === "finish" && response.req.httpVersionMajor >= 2) return (this.finishDeferred = true);
      return event === "close" ? this.leave() : server.emit(event, ...args);
    };
    // What is piped by something that gives up when the client is gone never ends otherwise.
    response.on("pipe", (source: Readable) => {
      source.once("close", () => {
        this.sourceLost ||= !source.readableEnded;
        if (this.gone) this.giveUp();
      });
    });
    // The handler sees what it has done. Outer middleware, which sends in its turn, sees what was sent.
    const unsent = (): boolean => !this.settled || this.gone;
    shadow(response, "headersSent", (actual) => actual || (unsent() && this.begun));
    shadow(response, "writableEnded", (actual) => actual || (unsent() && this.ended));
    shadow(response, "writableNeedDrain", (actual) => actual && !this.gone);
  }

  private writeHead(status: number, rest: unknown[]): ServerResponse {
    const { response } = this;
    if (!Number.isInteger(status) || status < 100 || status > 999) throw new RangeError(`invalid status code ${String(status)}`);
    if (this.ended || status < 200) return response; // there is no connection to switch
    const [first, second] = rest;
    if (typeof first === "string") response.statusMessage = first;
    const headers = typeof first === "string" ? second : (second ?? first);
    for (const [name, value] of headerPairs(headers)) response.setHeader(name, value);
    response.statusCode = status;
    this.begun = true;
    return response;
  }

  private write(chunk: unknown, encoding: BufferEncoding | undefined, done: Done | undefined): boolean {
    if (this.ended) {
      later(done, new Error("write after end"));
      return false;
    }
    this.status(); // or it throws, before anything counts as sent
    this.begun = true;
    const { response, held } = this;
    if (!bodyAllowed(response.statusCode)) return later(done);
    const bytes = typeof chunk === "string" ? Buffer.from(chunk, encoding) : chunk;
    if (!(bytes instanceof Uint8Array)) throw new TypeError("chunk must be a string or bytes");
    if (bytes.length === 0) return later(done);
    const taken = held.take(bytes);
    if (taken === "EXCESS") {
      later(done, new Error("response exceeds its Content-Length"));
      return true;
    }
    if (typeof taken !== "string") return this.pass(taken, done);
    if (taken === "OVER" || isStreamType(String(response.getHeader("content-type") ?? ""))) this.stream();
    else if (!response.hasHeader("content-length")) this.holdTimer ??= setTimeout(() => { this.stopHolding(); }, holdMs);
    return later(done);
  }

  private stopHolding(): void {
    // An outer timeout may have responded, and a throw in a timer would end the process.
    try {
      this.streamIfOpen();
    } catch (error) {
      this.breakOff(new Error("the response could not be streamed", { cause: error }));
    }
  }

  private streamIfOpen(): boolean {
    const open = !this.settled && !this.held.streaming && !this.ended;
    if (open) this.stream();
    return open;
  }

  /** Sends the head, and what was held back of the body. */
  private stream(): void {
    const { response, held, server } = this;
    this.status();
    const headers = this.now();
    this.streamed = new Map(headers);
    const { first, declared } = held.stream(declaredLength(joined(headers, "Content-Length")));
    headers.delete(declared < 0 ? "Content-Length" : "Transfer-Encoding");
    this.begun = true;
    this.own(headers, response.statusCode);
    replaceHeaders(response, headers);
    server.flushHeaders(); // without a client too, because outer compression attaches "drain" listeners only then
    this.sender = new NodeSender(response, server, this.limits.slowClientTimeoutMs);
    if (this.gone) this.continueAlone();
    this.pass(first, undefined);
  }

  private pass(bytes: Uint8Array, done: Done | undefined): boolean {
    return this.sender === undefined || bytes.length === 0 ? later(done) : this.sender.write(bytes, done);
  }

  /** Lets a stream finish for the client's retry, within a limit. */
  private continueAlone(): void {
    if (this.sender === undefined) return;
    if (!this.ended) {
      this.abandonTimer ??= setTimeout(() => {
        this.ended = true;
        this.held.interrupt();
        this.resolve(this.held.response(this.response.statusCode, changed(this.outer, this.streamed ?? this.now())));
      }, abandonedStreamMs(this.limits.slowClientTimeoutMs));
    }
    this.sender.disconnect();
  }

  private end(all: unknown[]): ServerResponse {
    const { response } = this;
    const [chunk, ...rest] = typeof all[0] === "function" ? [undefined, ...all] : all;
    const done = doneIn(rest);
    if (this.ended) {
      later(done, new Error("response already ended"));
      return response;
    }
    if (chunk !== undefined && chunk !== null) this.write(chunk, encodingIn(rest), undefined);
    const head: Head = { status: this.status(), message: reasonOf(response), headers: this.streamed ?? this.now() };
    this.stopTimers();
    if (!this.gone) this.restoreSocket = deferDestroy(response);
    this.begun = this.ended = true;
    this.whenEnded = done;
    this.head = head;
    this.resolve(this.held.response(head.status, changed(this.outer, head.headers)));
    return response;
  }

  /** The status, which nobody could replay if it were none. */
  private status(): number {
    const status = Math.trunc(this.response.statusCode); // as Node reads it
    if (status >= 200 && status <= 999) return status;
    throw new RangeError(`invalid status code ${String(this.response.statusCode)}`);
  }

  /** The client is gone, or the server's side has ended the connection: then the handler's response is too. */
  private leave(): boolean {
    this.gone = true;
    this.giveUp();
    const { socket, httpVersionMajor } = this.response.req;
    const byServer = httpVersionMajor < 2 && !socket.readableEnded && !socket.errored && this.sender?.dropped !== true;
    const closedByServer = (): void => { this.breakOff(new Error("server closed the connection")); };
    if (byServer) closedByServer();
    else if (httpVersionMajor < 2) onLateDestroy(socket, closedByServer);
    this.continueAlone();
    return false;
  }

  private giveUp(): void {
    if (this.sourceLost) this.breakOff(new Error("the response's source closed early"));
  }

  private breakOff(error: Error): void {
    if (this.ended) return;
    this.ended = true;
    this.stopTimers();
    this.showDisconnect();
    this.reject(error);
  }

  private stopTimers(): void {
    clearTimeout(this.holdTimer);
    clearTimeout(this.abandonTimer);
    this.sender?.stop();
  }

  private now(): HeaderLines {
    return fromNode(this.response.getHeaders());
  }

  /** Sends the handler's response, or what is left of it. */
  send(): void {
    this.settled = true;
    const { response, held, server } = this;
    if (this.closed()) return;
    if (held.streaming) {
      if (!held.complete) server.destroy(); // shorter than declared: it is not whole
      else server.end(held.last, this.whenEnded);
      return;
    }
    const { status, message, headers } = this.head ?? { status: response.statusCode, message: undefined, headers: this.now() };
    const body = held.response(0, headers).body;
    response.statusCode = status;
    if (message !== undefined) response.statusMessage = message;
    this.own(headers, status);
    headers.delete("Content-Length");
    // Trailers come behind a body without a declared length, and no other body has two.
    if (bodyAllowed(status) && !this.trailers && !headers.has("Trailer")) {
      headers.delete("Transfer-Encoding");
      set(headers, "Content-Length", String(body.length));
    }
    replaceHeaders(response, headers);
    server.end(body, this.whenEnded);
  }

  /** Sends something else in place of the handler's response. */
  sendInstead(reply: Reply): void {
    this.settled = true;
    if (this.closed()) return;
    const { response } = this;
    if (reasonOf(response) !== undefined) response.statusMessage = "";
    response.statusCode = reply.status;
    replaceHeaders(response, reply.headers);
    this.server.end(reply.body, this.whenEnded);
  }

  /** Ends the connection, so that nobody takes what was sent for whole. */
  cut(): void {
    this.settled = true;
    if (!this.closed()) this.server.destroy();
  }

  /** Tells what was held back of a client that is gone. */
  private closed(): boolean {
    this.restoreSocket();
    this.showDisconnect();
    if (this.finishDeferred) this.server.emit("finish");
    if (this.gone) {
      later(this.whenEnded);
      this.server.emit("close");
    }
    return this.gone;
  }
}

/** What comes before the body. */
interface Head {
  readonly status: number;
  readonly message: string | undefined;
  readonly headers: HeaderLines;
}
