import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { KafkaOffsetReset, PlanWindowRequestSchema } from "../gen/warifu/v1/plan_pb";
import { seconds } from "../words/time";

/** What delivers events. */
export type Upstream = "sqs" | "rabbitmq" | "kafka" | "nats" | "webhook";

/** A setting of an upstream: a length of time, several of them, a number, or yes and no. */
interface Setting {
  readonly name: string;
  readonly label: string;
  readonly kind: "length" | "lengths" | "number" | "flag";
  /** What holds where it is left empty. */
  readonly standard: string;
}

const length = (name: string, label: string, standard = "–"): Setting => ({ name, label, kind: "length", standard });
const lengths = (name: string, label: string): Setting => ({ name, label, kind: "lengths", standard: "such as 10s 1m 5m" });
const number = (name: string, label: string, standard = "–"): Setting => ({ name, label, kind: "number", standard });
const flag = (name: string, label: string): Setting => ({ name, label, kind: "flag", standard: "no" });

const producerResend = length("producerResend", "Producer resend period", "never");

/** The settings that a window depends on, by their names in the API. */
export const settings: Readonly<Record<Upstream, readonly Setting[]>> = {
  sqs: [
    length("messageRetention", "Message retention", "required"),
    length("visibilityTimeout", "Visibility timeout", "30s"),
    number("maxReceives", "Maximum receives (maxReceiveCount)", "no redrive policy"),
    length("longestWait", "Longest wait for a consumer"),
    length("nackDelayMax", "Longest retry delay", "15m"),
    flag("fifo", "FIFO queue"),
    length("dlqRetention", "Retention of the dead-letter queue", "no redrive"),
    number("redrives", "Maximum redrives", "1"),
    producerResend,
  ],
  rabbitmq: [
    flag("classic", "Classic queue"),
    number("deliveryLimit", "Delivery limit", "20"),
    length("consumerTimeout", "Consumer timeout", "30m"),
    length("messageTtl", "Message TTL"),
    length("longestWait", "Longest wait for a consumer"),
    lengths("deadLetterTtls", "Dead-letter queue TTLs"),
    number("cycles", "Maximum dead-letter cycles"),
    producerResend,
  ],
  kafka: [
    length("topicRetention", "Topic retention (retention.ms)", "required"),
    length("segment", "Segment (segment.ms)", "7d"),
    flag("compacted", "Compacted, without delete"),
    length("lagMax", "Maximum consumer group lag"),
    length("maxPollInterval", "max.poll.interval.ms", "5m"),
    length("replayHorizon", "Replay horizon", "unlimited"),
    producerResend,
  ],
  nats: [
    length("ackWait", "Ack wait", "30s"),
    number("maxDeliver", "Maximum deliveries", "unlimited"),
    lengths("backoff", "Backoff"),
    length("nakDelayMax", "Longest retry delay", "15m"),
    length("maxAge", "Max age of the stream", "unlimited"),
    length("longestWait", "Longest wait for a pull"),
    flag("recreated", "The consumer may be recreated"),
    producerResend,
  ],
  webhook: [
    lengths("delays", "Delays between attempts"),
    length("initial", "Or exponential backoff: initial delay"),
    number("factor", "Backoff multiplier", "2"),
    length("delayMax", "Longest delay"),
    number("attempts", "Backoff attempts"),
    length("attemptTimeout", "Attempt timeout", "30s"),
    length("resend", "Manual resend period", "never"),
  ],
};

/** What was written, by the name of the setting. */
export type Written = Readonly<Record<string, string>>;

/** The settings that cannot be read. */
export function unreadable(of: readonly Setting[], written: Written): readonly string[] {
  return of.filter((s) => value(s, written[s.name] ?? "") === "unreadable").map((s) => s.name);
}

function value(s: Setting, text: string): unknown {
  if (text.trim() === "") return undefined;
  switch (s.kind) {
    case "flag":
      return text === "yes";
    case "number":
      return /^\d{1,9}(\.\d{1,3})?$/.test(text.trim()) ? Number(text) : "unreadable";
    case "length": {
      const n = seconds(text);
      return n === undefined ? "unreadable" : { seconds: BigInt(n) };
    }
    case "lengths": {
      const all = text
        .trim()
        .split(/[\s,]+/)
        .map(seconds);
      return all.includes(undefined) ? "unreadable" : all.map((n) => ({ seconds: BigInt(n ?? 0) }));
    }
  }
}

/** The request that asks how long the upstream can redeliver. */
export function request(
  upstream: Upstream,
  written: Written,
  offsetReset: KafkaOffsetReset,
): MessageInitShape<typeof PlanWindowRequestSchema> {
  const { producerResend: resend, ...given } = Object.fromEntries(
    settings[upstream].map((s) => [s.name, value(s, written[s.name] ?? "")] as const).filter(([, v]) => v !== undefined),
  );
  const more = upstream === "kafka" ? { offsetReset } : {};
  // The names of the settings are those of the message of that upstream.
  return create(PlanWindowRequestSchema, {
    producerResend: resend,
    upstream: { case: upstream, value: { ...given, ...more } },
  } as MessageInitShape<typeof PlanWindowRequestSchema>);
}

export const resets: readonly (readonly [KafkaOffsetReset, string])[] = [
  [KafkaOffsetReset.EARLIEST, "earliest"],
  [KafkaOffsetReset.LATEST, "latest"],
  [KafkaOffsetReset.NONE, "none"],
];
