/** A response of Node's server, held back until it is stored. */

import type { ServerResponse } from "node:http";
import type { Readable } from "node:stream";
import { bodyAllowed, changed, fromNode, type HeaderLines, joined, set } from "./headers.js";
import { declaredLength, Held, holdMs, isStreamType } from "./held.js";
import { type Done, doneIn, encodingIn, headerPairs, later, type Methods, methodsOf } from "./node-methods.js";
import { NodeSender } from "./node-sender.js";
import { deferDestroy } from "./node-socket.js";
import type { ResponseLimits } from "./options.js";
import type { Reply } from "./problem.js";
import type { Response } from "./stored.js";

/** Sends a response that is all there. */
export function sendReply(response: ServerResponse, reply: Reply): void {
  if (response.headersSent) return; // something around this one has answered already, a time limit for one
  response.statusCode = reply.status;
  replaceHeaders(response, reply.headers);
  response.end(reply.body);
}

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
  private restoreSocket: () => void = () => undefined;

  /** `outer` are headers that others set; `own` adds the middleware's. */
  constructor(
    private readonly response: ServerResponse,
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
    response.emit = (event: string, ...args: unknown[]) =>
      event === "close" && !this.settled ? this.leave() : server.emit(event, ...args);
    // What is piped by something that gives up when the client is gone never ends otherwise.
    response.on("pipe", (source: Readable) => {
      source.once("close", () => {
        this.sourceLost ||= !source.readableEnded;
        if (this.gone) this.giveUp();
      });
    });
    this.shadow("headersSent", () => this.begun);
    this.shadow("writableEnded", () => this.ended);
  }

  /**
   * Has a property say what the handler has done, where the server would not know yet.
   * Whatever stands around this one, and sends in its turn, is to know what was sent.
   */
  private shadow(name: "headersSent" | "writableEnded", own: () => boolean): void {
    const { response } = this;
    const prototype: object = Object.getPrototypeOf(response) as object; // cast: it has one
    const get = (): boolean => ((!this.settled || this.gone) && own()) || Reflect.get(prototype, name, response) === true;
    Object.defineProperty(response, name, { configurable: true, get });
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
    if (this.gone) return;
    this.own(headers, response.statusCode);
    replaceHeaders(response, headers);
    server.flushHeaders();
    this.pass(first, undefined);
  }

  private pass(bytes: Uint8Array, done: Done | undefined): boolean {
    if (this.gone || bytes.length === 0) return later(done); // the response is for the next try too
    this.sender ??= new NodeSender(this.response, this.server, this.limits.slowClientTimeoutMs);
    return this.sender.write(bytes, done);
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
    clearTimeout(this.holdTimer);
    this.sender?.stop();
    this.restoreSocket = deferDestroy(response);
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
    if (byServer) this.breakOff(new Error("server closed the connection"));
    else this.sender?.wake();
    return false;
  }

  private giveUp(): void {
    if (this.sourceLost) this.breakOff(new Error("the response's source closed early"));
  }

  private breakOff(error: Error): void {
    if (this.ended) return;
    this.ended = true;
    this.sender?.stop();
    this.reject(error);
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
    if (this.gone) {
      later(this.whenEnded);
      this.server.emit("close");
    }
    return this.gone;
  }
}

/** What is behind the status, which HTTP/2 has not and warns of. */
function reasonOf(response: ServerResponse): string | undefined {
  if (response.req.httpVersionMajor >= 2) return undefined;
  const reason: unknown = response.statusMessage; // none until one is set, whatever its type says
  return typeof reason === "string" ? reason : "";
}

/** What comes before the body. */
interface Head {
  readonly status: number;
  readonly message: string | undefined;
  readonly headers: HeaderLines;
}

/** Makes the response's headers these. */
function replaceHeaders(response: ServerResponse, headers: HeaderLines): void {
  for (const name of response.getHeaderNames()) response.removeHeader(name);
  for (const [name, values] of headers) response.setHeader(name, values.length === 1 ? (values[0] ?? "") : values);
}

