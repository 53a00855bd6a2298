import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { KafkaOffsetReset, PlanWindowRequestSchema } from "../gen/warifu/v1/plan_pb";
import { parseSeconds } from "../format/time";

/** The system that delivers events to a consumer. */
export type Upstream = "sqs" | "rabbitmq" | "kafka" | "nats" | "webhook";

/** One input of the form that calculates a redelivery window. */
interface Setting {
  readonly name: string;
  readonly label: string;
  readonly kind: "duration" | "durations" | "number" | "flag";
  /** Shown while the input is empty. It usually describes the default. */
  readonly placeholder: string;
}

const duration = (name: string, label: string, placeholder = "–"): Setting => ({ name, label, kind: "duration", placeholder });
const durations = (name: string, label: string): Setting => ({ name, label, kind: "durations", placeholder: "such as 10s 1m 5m" });
const number = (name: string, label: string, placeholder = "–"): Setting => ({ name, label, kind: "number", placeholder });
const flag = (name: string, label: string): Setting => ({ name, label, kind: "flag", placeholder: "no" });

const producerResend = duration("producerResend", "Producer resend period", "never");

/** The settings that determine each upstream's redelivery window. Their names must match the API's field names. */
export const settings: Readonly<Record<Upstream, readonly Setting[]>> = {
  sqs: [
    duration("messageRetention", "Message retention", "required"),
    duration("visibilityTimeout", "Visibility timeout", "30s"),
    number("maxReceives", "Maximum receives (maxReceiveCount)", "no redrive policy"),
    duration("longestWait", "Longest wait for a consumer"),
    duration("nackDelayMax", "Longest retry delay", "15m"),
    flag("fifo", "FIFO queue"),
    duration("dlqRetention", "Retention of the dead-letter queue", "no redrive"),
    number("redrives", "Maximum redrives", "1"),
    producerResend,
  ],
  rabbitmq: [
    flag("classic", "Classic queue"),
    number("deliveryLimit", "Delivery limit", "20"),
    duration("consumerTimeout", "Consumer timeout", "30m"),
    duration("messageTtl", "Message TTL"),
    duration("longestWait", "Longest wait for a consumer"),
    durations("deadLetterTtls", "Dead-letter queue TTLs"),
    number("cycles", "Maximum dead-letter cycles"),
    producerResend,
  ],
  kafka: [
    duration("topicRetention", "Topic retention (retention.ms)", "required"),
    duration("segment", "Segment (segment.ms)", "7d"),
    flag("compacted", "Compacted, without delete"),
    duration("lagMax", "Maximum consumer group lag"),
    duration("maxPollInterval", "max.poll.interval.ms", "5m"),
    duration("replayHorizon", "Replay horizon", "unlimited"),
    producerResend,
  ],
  nats: [
    duration("ackWait", "Ack wait", "30s"),
    number("maxDeliver", "Maximum deliveries", "unlimited"),
    durations("backoff", "Backoff"),
    duration("nakDelayMax", "Longest retry delay", "15m"),
    duration("maxAge", "Max age of the stream", "unlimited"),
    duration("longestWait", "Longest wait for a pull"),
    flag("recreated", "The consumer may be recreated"),
    producerResend,
  ],
  webhook: [
    durations("delays", "Delays between attempts"),
    duration("initial", "Or exponential backoff: initial delay"),
    number("factor", "Backoff multiplier", "2"),
    duration("delayMax", "Longest delay"),
    number("attempts", "Backoff attempts"),
    duration("attemptTimeout", "Attempt timeout", "30s"),
    duration("resend", "Manual resend period", "never"),
  ],
};

/** The text of each input, by setting name. */
export type FormValues = Readonly<Record<string, string>>;

/** Returns the names of the settings whose values cannot be parsed. */
export function invalidSettings(fields: readonly Setting[], values: FormValues): readonly string[] {
  return fields.filter((s) => parseValue(s, values[s.name] ?? "") === "invalid").map((s) => s.name);
}

function parseValue(s: Setting, text: string): unknown {
  if (text.trim() === "") return undefined;
  switch (s.kind) {
    case "flag":
      return text === "yes";
    case "number":
      return /^\d{1,9}(\.\d{1,3})?$/.test(text.trim()) ? Number(text) : "invalid";
    case "duration": {
      const n = parseSeconds(text);
      return n === undefined ? "invalid" : { seconds: BigInt(n) };
    }
    case "durations": {
      const all = text
        .trim()
        .split(/[\s,]+/)
        .map(parseSeconds);
      return all.includes(undefined) ? "invalid" : all.map((n) => ({ seconds: BigInt(n ?? 0) }));
    }
  }
}

export function toWindowRequest(
  upstream: Upstream,
  values: FormValues,
  offsetReset: KafkaOffsetReset,
): MessageInitShape<typeof PlanWindowRequestSchema> {
  const { producerResend: resend, ...given } = Object.fromEntries(
    settings[upstream].map((s) => [s.name, parseValue(s, values[s.name] ?? "")] as const).filter(([, v]) => v !== undefined),
  );
  const kafkaFields = upstream === "kafka" ? { offsetReset } : {};
  // The cast is safe because the setting names match the fields of the upstream's message.
  return create(PlanWindowRequestSchema, {
    producerResend: resend,
    upstream: { case: upstream, value: { ...given, ...kafkaFields } },
  } as MessageInitShape<typeof PlanWindowRequestSchema>);
}

export const offsetResets: readonly (readonly [KafkaOffsetReset, string])[] = [
  [KafkaOffsetReset.EARLIEST, "earliest"],
  [KafkaOffsetReset.LATEST, "latest"],
  [KafkaOffsetReset.NONE, "none"],
];
