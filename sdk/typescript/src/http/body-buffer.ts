/**
 * Holds back an HTTP response body until Warifu has stored it for replay. If the body exceeds the size limit or the
 * handler flushes it, it is streamed to the client instead. Its end is still withheld, so that the client never has a
 * complete response before it is stored.
 */

import { createSha256, type Hash } from "../encoding/sha256.js";
import { type Bytes, concat, copyOf } from "./bytes.js";
import type { CapturedResponse } from "./stored-response.js";

export type AppendResult =
  | "BUFFERED"
  /** The buffer is over its limit. Call `stream`. */
  | "FULL"
  /** The chunk exceeds the declared Content-Length, and was dropped. */
  | "EXCESS"
  /** The body is being streamed. Send these bytes. */
  | Uint8Array;

export class BodyBuffer {
  #parts: Bytes[] = [];
  private size = 0;
  #sum: Hash | undefined;
  /** The Content-Length that was sent, or -1. */
  private declared = -1;
  /** The withheld end of a streamed body that has a Content-Length. */
  lastByte: Bytes | undefined;
  streaming = false;
  #interrupted = false;

  constructor(private readonly max: number) {}

  append(part: Uint8Array): AppendResult {
    if (this.declared >= 0 && this.size + part.length > this.declared) return "EXCESS";
    this.size += part.length;
    if (this.#sum !== undefined) this.#sum.update(part);
    else this.#parts.push(copyOf(part));
    if (!this.streaming) return this.size > this.max ? "FULL" : "BUFFERED";
    this.#dropIfUnstorable();
    return this.#withholdLastByte(part);
  }

  /** Switches to streaming and returns the buffered bytes to send. `declared` is the Content-Length, or -1. */
  stream(declared: number): { readonly first: Uint8Array; readonly declared: number } {
    const first = concat(this.#parts);
    this.declared = declared < this.size ? -1 : declared; // ignore a length that is already exceeded
    this.streaming = true;
    this.#dropIfUnstorable();
    return { first: this.#withholdLastByte(first), declared: this.declared };
  }

  /** False if the body is shorter than its declared length. */
  get complete(): boolean {
    return this.declared < 0 || this.size === this.declared;
  }

  /** Returns the response to store. Call it after the handler has ended the response. */
  response(status: number, headers: CapturedResponse["headers"]): CapturedResponse {
    const tooLarge = this.#sum === undefined ? undefined : { size: this.size, sha256: this.#sum.end() };
    return { status, headers, body: concat(this.#parts), tooLarge, streaming: this.streaming, interrupted: this.#interrupted };
  }

  /** Marks the response as cut short. This drops the body, because a partial one must not be replayed as if it were whole. */
  interrupt(): void {
    this.#interrupted = true;
    this.#dropIfUnstorable();
  }

  /** Replaces an oversized or interrupted body with its running hash. */
  #dropIfUnstorable(): void {
    if (this.#sum !== undefined || (this.size <= this.max && !this.#interrupted)) return;
    this.#sum = createSha256();
    for (const part of this.#parts) this.#sum.update(part);
    this.#parts = [];
  }

  #withholdLastByte(part: Uint8Array): Uint8Array {
    if (this.declared < 0 || this.size !== this.declared || part.length === 0) return part;
    this.lastByte = copyOf(part.subarray(-1));
    return part.subarray(0, -1);
  }
}

/** Parses a Content-Length value. Returns -1 if it is missing or invalid. */
export function declaredLength(line: string): number {
  return /^\d{1,15}$/.test(line) ? Number(line) : -1;
}

/** Whether this is a streaming media type, whose clients act on each item as it arrives. */
export function isStreamType(contentType: string): boolean {
  return /^(text\/event-stream|application\/(x-)?(ndjson|jsonl|jsonlines|json-seq|stream\+json))\s*(;|$)/i.test(contentType);
}

/** A body without Content-Length is streamed if it has not ended this long after its first bytes. */
export const streamAfterMs = 250;
