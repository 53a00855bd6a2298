/** Reads one JetStream consumer. To park or dead-letter a message, it publishes a copy of it to another subject. */

import { type Consumer, type ConsumerInfo, jetstream, type JsMsg } from "@nats-io/jetstream";
import { headers as newHeaders, type NatsConnection } from "@nats-io/transport-node";
import type { Delivery, Names, Session } from "../consumer/broker.js";
import { EndOfReplayError, isCopyHeader, TooLargeError } from "../consumer/broker.js";
import { within } from "../consumer/wait.js";
import { AckGuard } from "./jetstream-ack-guard.js";
import { denial, explain, hasCode } from "./jetstream-errors.js";
import { type AckLimitWatch, ping, responseTimeoutMs } from "./jetstream-health.js";
import { type Source, TakeBack } from "./jetstream-take-back.js";

export const nanosPerMs = 1e6;
export const ackWaitDefaultNanos = 30e9;
/** The expiry of a pull request. It is short, so that a pause or a shutdown does not leave one open for long. */
const pullWaitMs = 1000;
/**
 * Replaces "Nats-" in the header names of a copy. NATS would otherwise act on those headers, and drop a copy whose
 * Nats-Msg-Id it has already seen.
 */
const savedPrefix = "Warifu-Saved-Nats-";
/** Used instead of `savedPrefix` for a copy at the size limit. It is as long as "Nats-", so the copy does not grow. */
const shortPrefix = "Wrfu-";
const renamed = new RegExp(`^(?:${savedPrefix}|${shortPrefix})`);
const messageTooLarge = 10054;
const headersTooLarge = 10097;

/** What only a session on the source has. */
type SourceState = Pick<Source, "subscription" | "stop" | "unacked"> & { readonly ackLimit: AckLimitWatch };

export class JetStreamSession implements Session {
  readonly #pull: Consumer;
  readonly #guard: AckGuard;
  #ended = false;
  #mayAcknowledge = false;
  /** Unset once no message of an earlier worker can be overtaken. */
  #takeBack: TakeBack | undefined;

  /** @param last - Set only for a dead-letter replay: the stream's last sequence number when the replay started. */
  constructor(
    private readonly connection: NatsConnection,
    private readonly names: Names,
    private readonly info: ConsumerInfo,
    private readonly source: SourceState | undefined,
    private readonly last = Infinity,
  ) {
    this.#pull = jetstream(connection).consumers.getConsumerFromInfo(info);
    this.#guard = new AckGuard(this.#pull, info.created);
    if (source === undefined || info.num_ack_pending <= source.unacked.size) return;
    const ackWaitMs = (info.config.ack_wait ?? ackWaitDefaultNanos) / nanosPerMs;
    const calls = { pull: this.#receive.bind(this), info: () => this.#pull.info() };
    this.#takeBack = new TakeBack({ ...source, ...calls, ackWaitMs }, info.delivered.stream_seq);
  }

  async fetch(limit: number, deliver: (delivery: Delivery) => void): Promise<void> {
    if (this.#takeBack === undefined) await this.#receive(limit, (delivery) => deliver(delivery));
    else if (await this.#takeBack.fetch(limit, deliver)) this.#takeBack = undefined;
  }

  /**
   * Pulls one batch, and waits for the pull request to end instead of abandoning it. Messages sent to an abandoned
   * request would not be redelivered until AckWait has passed.
   */
  async #receive(limit: number, deliver: (delivery: Delivery, raw: JsMsg) => void): Promise<void> {
    if (this.#ended) throw new EndOfReplayError();
    this.#guard.replaced.throwIfAborted();
    const { max_batch: batchMax = 0 } = this.info.config;
    const batch = await this.#pull.fetch({ max_messages: batchMax > 0 ? Math.min(limit, batchMax) : limit, expires: pullWaitMs });
    const newer: JsMsg[] = [];
    const receive = async (): Promise<boolean> => {
      let none = true;
      for await (const message of batch) {
        none = false;
        if (message.seq > this.last) newer.push(message);
        else deliver(this.#delivery(message), message);
      }
      return none;
    };
    // The timeout is needed because a pull never ends while the client is disconnected.
    const empty = await within(pullWaitMs + responseTimeoutMs, receive).catch((error: unknown) => {
      batch.stop();
      this.#guard.doubt();
      throw error;
    });
    if (empty) await this.source?.ackLimit.check(this.#pull);
    if (this.last === Infinity) return;
    for (const message of newer) message.nak(); // only now, or the open pull request would receive them again
    // An empty pull alone does not end the replay: it also happens at the MaxAckPending limit and during an outage.
    this.#ended = newer.length > 0 || (empty && (await this.#pull.info()).num_pending === 0);
  }

  close(): Promise<void> {
    return ping(this.connection);
  }

  #delivery(raw: JsMsg): Delivery {
    const { ack_wait: ackWait = ackWaitDefaultNanos, max_deliver: maxDeliver = 0 } = this.info.config;
    // Restore the Nats-* names of a copy, unless a header with that name already exists.
    const restore = (name: string): string => {
      const original = name.replace(renamed, "Nats-");
      return raw.headers?.has(original) === true ? name : original;
    };
    const headers = Object.fromEntries([...(raw.headers ?? [])].map(([name, values]) => [restore(name), values[0] ?? ""]));
    const unacked = this.source?.unacked.add(raw.seq);
    return {
      message: { topic: raw.subject, id: headers["Nats-Msg-Id"] ?? "", key: "", headers, body: raw.data, raw },
      count: raw.info.deliveryCount,
      limit: Math.max(maxDeliver, 0),
      position: `${raw.info.stream}/${raw.seq}`,
      entry: { stamp: () => BigInt(raw.info.timestampNanos).toString(), moved: () => moved(raw) },
      // A deleted message must not block its key, but a parked one is the only copy of its event.
      ...(this.info.stream_name === this.names.source && { revoked: this.#guard.replaced }),
      keepAlive: {
        timeoutMs: ackWait / nanosPerMs,
        extend: () => {
          raw.working();
          this.#guard.watch();
        },
      },
      ack: () => {
        unacked?.delete(raw.seq);
        return this.#ack(raw);
      },
      release: () => {
        unacked?.delete(raw.seq);
        raw.nak();
      },
      forward: (to, extra) => this.#copy(raw, this.names[to], extra),
    };
  }

  /**
   * Acknowledges a message. Until the first success, it waits for the server's confirmation, to detect a missing
   * permission. After that it does not wait, because a lost acknowledgement only causes a redelivery.
   */
  async #ack(raw: JsMsg): Promise<void> {
    await this.#guard.allow();
    if (this.#mayAcknowledge) raw.ack();
    else await raw.ackAck().catch(explain);
    this.#mayAcknowledge = true;
  }

  async #copy(raw: JsMsg, subject: string, extra: Readonly<Record<string, string>>): Promise<void> {
    const prefix = Object.keys(extra).length > 0 ? savedPrefix : shortPrefix;
    const headers = newHeaders();
    for (const [name, values] of raw.headers ?? []) {
      if (!isCopyHeader(name)) for (const value of values) headers.append(name.replace(/^Nats-/, prefix), value);
    }
    for (const [name, value] of Object.entries(extra)) headers.set(name, value);
    await jetstream(this.connection).publish(subject, raw.data, { headers }).catch(failCopy);
  }
}

/** The type `JsMsg` omits `reply`, `di` and `msg`, but an ID function can still read the sequence number from them. */
function moved(raw: JsMsg & { reply?: string; msg?: object }): unknown {
  const seq = raw.seq + 1;
  const info = { value: { ...raw.info, streamSequence: seq } };
  // The number is the sixth of nine tokens, or the eighth of more.
  const tokens = raw.reply?.split(".");
  tokens?.splice(tokens.length === 9 ? 5 : 7, 1, String(seq));
  const reply = { value: tokens?.join(".") };
  const msg: unknown = raw.msg && Object.create(raw.msg, { reply });
  return Object.create(raw, { seq: { value: seq }, info, di: info, reply, msg: { value: msg } });
}

function failCopy(cause: unknown): never {
  const tooLarge = cause instanceof Error && (hasCode(cause, messageTooLarge, headersTooLarge) || cause.message.includes("max_payload"));
  throw tooLarge ? new TooLargeError(cause.message, { cause }) : (denial(cause) ?? cause);
}
