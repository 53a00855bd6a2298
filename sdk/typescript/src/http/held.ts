/**
 * A response that is held back until it is stored. When it grows over its limit, or the
 * handler wants it sent, what there is goes out and what follows is passed on, except the
 * end: with it the client would have the whole response before it is stored.
 */

import { Sha256 } from "../encoding/sha256.js";
import { type Bytes, concat, copyOf } from "./bytes.js";
import type { CapturedResponse } from "./stored.js";

/** What came of a part of the body. */
export type AppendResult =
  /** It is held. */
  | "BUFFERED"
  /** There is more now than may be held: call `stream`. */
  | "FULL"
  /** It is longer than what was declared, and is not sent. */
  | "EXCESS"
  /** These bytes may be sent. */
  | Uint8Array;

export class BodyBuffer {
  #parts: Bytes[] = [];
  private size = 0;
  #sum: Sha256 | undefined;
  /** The length that was declared to the client, or -1. */
  private declared = -1;
  /** The last byte of a declared length. */
  lastByte: Bytes | undefined;
  streaming = false;
  #interrupted = false;

  constructor(private readonly max: number) {}

  /** Takes a part of the body. */
  append(part: Uint8Array): AppendResult {
    if (this.declared >= 0 && this.size + part.length > this.declared) return "EXCESS";
    this.size += part.length;
    if (this.#sum !== undefined) this.#sum.update(part);
    else this.#parts.push(copyOf(part));
    if (!this.streaming) return this.size > this.max ? "FULL" : "BUFFERED";
    this.#dropIfUnstorable();
    return this.#withholdLastByte(part);
  }

  /** Begins to stream, with the length that the head declares or -1, and returns what is to be sent first. */
  stream(declared: number): { readonly first: Uint8Array; readonly declared: number } {
    const first = concat(this.#parts);
    this.declared = declared < this.size ? -1 : declared; // a lie already
    this.streaming = true;
    this.#dropIfUnstorable();
    return { first: this.#withholdLastByte(first), declared: this.declared };
  }

  /** The body that was declared is all there, or none was declared. */
  get complete(): boolean {
    return this.declared < 0 || this.size === this.declared;
  }

  /** The response, when the handler has ended it. */
  response(status: number, headers: CapturedResponse["headers"]): CapturedResponse {
    const tooLarge = this.#sum === undefined ? undefined : { size: this.size, sha256: this.#sum.end() };
    return { status, headers, body: concat(this.#parts), tooLarge, streaming: this.streaming, interrupted: this.#interrupted };
  }

  /** Drops the body, because a partial one must not be replayed as if it were whole. */
  interrupt(): void {
    this.#interrupted = true;
    this.#dropIfUnstorable();
  }

  /** Only the hash remains of what is too large to be kept. */
  #dropIfUnstorable(): void {
    if (this.#sum !== undefined || (this.size <= this.max && !this.#interrupted)) return;
    this.#sum = new Sha256();
    for (const part of this.#parts) this.#sum.update(part);
    this.#parts = [];
  }

  /** Keeps the last byte of a declared length. */
  #withholdLastByte(part: Uint8Array): Uint8Array {
    if (this.declared < 0 || this.size !== this.declared || part.length === 0) return part;
    this.lastByte = copyOf(part.subarray(-1));
    return part.subarray(0, -1);
  }
}

/** The length that a header declares, or -1. */
export function declaredLength(line: string): number {
  return /^\d{1,15}$/.test(line) ? Number(line) : -1;
}

/** Media types whose readers act on each record as it arrives. */
export function isStreamType(contentType: string): boolean {
  return /^(text\/event-stream|application\/(x-)?(ndjson|jsonl|jsonlines|json-seq|stream\+json))\s*(;|$)/i.test(contentType);
}

/** Any other body without a declared length is streamed if it has not ended this long after its first bytes. */
export const streamAfterMs = 250;
