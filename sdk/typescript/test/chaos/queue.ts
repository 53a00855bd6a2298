/** The broker of one consumer. Like a FIFO queue of SQS, it gives the messages of a key to one process at a time. */

import type { BrokerEntry, Ledger, Payload } from "./ledger.js";

export interface Stored {
  readonly receipt: number;
  readonly payload: Payload;
  readonly headers: Record<string, string>;
  readonly parked: boolean;
  count: number;
  holder?: string | undefined;
  forwarded?: boolean;
}

export type Request =
  | { method: "fetch"; parked: boolean; limit: number }
  | { method: "ack" | "release"; receipt: number }
  | { method: "forward"; receipt: number; to: "parking" | "deadLetter"; headers: Record<string, string> };

export class Queue {
  readonly messages = new Map<number, Stored>();
  #receipts = 0;

  constructor(private readonly ledger: Ledger) {}

  send(payload: Payload, headers: Record<string, string> = {}, parked = false): void {
    const receipt = ++this.#receipts;
    this.messages.set(receipt, { receipt, payload, headers, parked, count: 0 });
  }

  serve(process: string, request: Request): Stored[] {
    if (request.method === "fetch") return this.#fetch(process, request.parked, request.limit);
    const message = this.messages.get(request.receipt);
    if (message?.holder !== process) throw new Error(`${process} does not hold the message for its ${request.method}`);
    if (request.method === "forward") {
      message.forwarded = true;
      this.#record(process, request.to, message);
      if (request.to === "parking") this.send(message.payload, request.headers, true);
    } else if (request.method === "ack") {
      this.messages.delete(request.receipt);
      if (message.forwarded !== true) this.#record(process, "accepted", message);
    } else {
      message.holder = undefined;
    }
    return [];
  }

  /** Takes back the messages of a process that has exited. */
  revoke(process: string): void {
    for (const message of this.messages.values()) if (message.holder === process) message.holder = undefined;
  }

  #fetch(process: string, parked: boolean, limit: number): Stored[] {
    const all = [...this.messages.values()].filter((m) => m.parked === parked);
    const taken = new Set(all.filter(({ holder = process }) => holder !== process).map(({ payload }) => payload.key));
    const free = all.filter(({ holder, payload: { key } }) => holder === undefined && (parked || key === "" || !taken.has(key)));
    return free.slice(0, limit).map((message) => {
      Object.assign(message, { holder: process, count: message.count + 1, forwarded: false });
      this.#record(process, "delivered", message);
      return message;
    });
  }

  #record(process: string, kind: BrokerEntry["kind"], { payload }: Stored): void {
    this.ledger.broker.push({ at: Date.now(), process, kind, id: payload.id });
  }
}
