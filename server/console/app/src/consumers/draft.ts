import { type MessageInitShape } from "@bufbuild/protobuf";
import { type Duration } from "@bufbuild/protobuf/wkt";
import { type ConsumerPolicy, type ConsumerPolicySchema } from "../gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnTooOld, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { seconds } from "../words/time";

/** A policy as it is written down. Empty fields are defaults. */
export interface Draft {
  readonly onLeaseLoss: OnLeaseLoss;
  readonly onUnavailable: OnUnavailable;
  readonly acceptHoldFailOpen: boolean;
  readonly redeliveryWindow: string;
  readonly retention: string;
  readonly leaseDefault: string;
  readonly leaseMax: string;
  readonly holdMax: string;
  readonly attemptsMax: string;
  readonly resultBytesMax: string;
  readonly digestRequired: boolean;
  readonly acceptNoCommonScheme: boolean;
  readonly sliding: boolean;
  readonly onTooOld: OnTooOld;
  readonly eventTimeRequired: boolean;
}

export const lengths = ["redeliveryWindow", "retention", "leaseDefault", "leaseMax", "holdMax"] as const;
export const numbers = ["attemptsMax", "resultBytesMax"] as const;
export const flags = ["acceptHoldFailOpen", "digestRequired", "acceptNoCommonScheme", "sliding", "eventTimeRequired"] as const;

/** The label of a field, and its default where it is left empty. */
export const fields: Readonly<Record<keyof Draft, readonly [label: string, standard: string]>> = {
  onLeaseLoss: ["On lease expiry", "REGRANT"],
  onUnavailable: ["On outage", "FAIL_CLOSED"],
  acceptHoldFailOpen: ["Allow HOLD with FAIL_OPEN", "no"],
  redeliveryWindow: ["Redelivery window", "24h"],
  retention: ["Retention", "twice the window"],
  leaseDefault: ["Default lease", "30s"],
  leaseMax: ["Maximum lease", "24h"],
  holdMax: ["Maximum attempt duration", "24h"],
  attemptsMax: ["Maximum attempts", "unlimited"],
  resultBytesMax: ["Maximum result size (bytes)", "262144"],
  digestRequired: ["Require a digest", "no"],
  acceptNoCommonScheme: ["Treat digests without a common scheme as equal", "no"],
  sliding: ["Restart retention on each duplicate", "no"],
  onTooOld: ["On events older than retention", "REFUSE"],
  eventTimeRequired: ["Require an event time", "no"],
};

const units: readonly (readonly [bigint, string])[] = [
  [86_400n, "d"],
  [3600n, "h"],
  [60n, "m"],
];

/** A duration in its largest whole unit: "36h"; "1.5s". */
function short(d: Duration | undefined): string {
  if (d === undefined || (d.seconds === 0n && d.nanos === 0)) return "";
  for (const [size, unit] of units) if (d.seconds % size === 0n && d.nanos === 0) return `${d.seconds / size}${unit}`;
  const part = String(d.nanos).padStart(9, "0").replace(/0+$/, "");
  return `${d.seconds}${part === "" ? "" : `.${part}`}s`;
}

/** Reads what short writes, and what people write; undefined where it is no length. */
function lengthOf(text: string): { seconds: bigint; nanos: number } | undefined {
  const parts = /^(\d{1,9})\.(\d{1,9})s$/.exec(text.trim());
  if (parts?.[1] !== undefined && parts[2] !== undefined)
    return { seconds: BigInt(parts[1]), nanos: Number(parts[2].padEnd(9, "0")) };
  const whole = seconds(text);
  return whole === undefined ? undefined : { seconds: BigInt(whole), nanos: 0 };
}

export function draftOf(p: ConsumerPolicy | undefined): Draft {
  return {
    onLeaseLoss: p?.onLeaseLoss ?? OnLeaseLoss.UNSPECIFIED,
    onUnavailable: p?.onUnavailable ?? OnUnavailable.UNSPECIFIED,
    acceptHoldFailOpen: p?.acceptHoldFailOpen ?? false,
    redeliveryWindow: short(p?.redeliveryWindow),
    retention: short(p?.retention),
    leaseDefault: short(p?.leaseDefault),
    leaseMax: short(p?.leaseMax),
    holdMax: short(p?.holdMax),
    attemptsMax: p === undefined || p.attemptsMax === 0 ? "" : String(p.attemptsMax),
    resultBytesMax: p === undefined || p.resultBytesMax === 0 ? "" : String(p.resultBytesMax),
    digestRequired: p?.digestRequired ?? false,
    acceptNoCommonScheme: p?.acceptNoCommonScheme ?? false,
    sliding: p?.sliding ?? false,
    onTooOld: p?.onTooOld ?? OnTooOld.UNSPECIFIED,
    eventTimeRequired: p?.eventTimeRequired ?? false,
  };
}

/** The fields that cannot be read, by name. The server says what else is wrong. */
export function faults(d: Draft): ReadonlySet<keyof Draft> {
  const wrong = new Set<keyof Draft>();
  for (const name of lengths) if (d[name] !== "" && lengthOf(d[name]) === undefined) wrong.add(name);
  for (const name of numbers) if (!/^\d{0,9}$/.test(d[name])) wrong.add(name);
  return wrong;
}

export function policyOf(d: Draft): MessageInitShape<typeof ConsumerPolicySchema> {
  const given = Object.fromEntries(
    lengths.flatMap((name) => {
      const length = lengthOf(d[name]);
      return length === undefined ? [] : [[name, length]];
    }),
  );
  return {
    ...given,
    onLeaseLoss: d.onLeaseLoss,
    onUnavailable: d.onUnavailable,
    acceptHoldFailOpen: d.acceptHoldFailOpen,
    attemptsMax: Number(d.attemptsMax),
    resultBytesMax: Number(d.resultBytesMax),
    digestRequired: d.digestRequired,
    acceptNoCommonScheme: d.acceptNoCommonScheme,
    sliding: d.sliding,
    onTooOld: d.onTooOld,
    eventTimeRequired: d.eventTimeRequired,
  };
}

/** One field that a change would change. */
export interface Difference {
  readonly label: string;
  readonly before: string;
  readonly after: string;
}

function shown(d: Draft, name: keyof Draft): string {
  const [, standard] = fields[name];
  const value = d[name];
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (name === "onLeaseLoss") return d.onLeaseLoss === OnLeaseLoss.UNSPECIFIED ? standard : OnLeaseLoss[d.onLeaseLoss];
  if (name === "onUnavailable") return d.onUnavailable === OnUnavailable.UNSPECIFIED ? standard : OnUnavailable[d.onUnavailable];
  if (name === "onTooOld") return d.onTooOld === OnTooOld.UNSPECIFIED ? standard : OnTooOld[d.onTooOld];
  return value === "" ? `${standard} (default)` : String(value);
}

/** What else of a consumer a change changes: its labels as a set, and its note. */
export function otherDifferences(before: Described, after: Described): Difference[] {
  const [was, is] = [before, after].map(
    (c) =>
      [...c.labels]
        .sort()
        .map((label) => JSON.stringify(label))
        .join(", ") || "none",
  );
  return [
    ...(was === undefined || is === undefined || was === is ? [] : [{ label: "Labels", before: was, after: is }]),
    ...(before.note === after.note ? [] : [{ label: "Note", before: before.note || "none", after: after.note || "none" }]),
  ];
}

interface Described {
  readonly labels: readonly string[];
  readonly note: string;
}

export function differences(before: Draft, after: Draft): Difference[] {
  // The names of a record are its keys, and this record has no others.
  const names = Object.keys(fields) as (keyof Draft)[];
  return names.flatMap((name) => {
    const [was, is] = [shown(before, name), shown(after, name)];
    return was === is ? [] : [{ label: fields[name][0], before: was, after: is }];
  });
}
