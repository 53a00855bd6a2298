import { type MessageInitShape } from "@bufbuild/protobuf";
import { type Duration } from "@bufbuild/protobuf/wkt";
import { type ConsumerPolicy, type ConsumerPolicySchema } from "../gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnTooOld, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { parseSeconds } from "../format/time";

/** The values of the policy form. An empty field selects the default. */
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

export const durationFields = ["redeliveryWindow", "retention", "leaseDefault", "leaseMax", "holdMax"] as const;
export const numberFields = ["attemptsMax", "resultBytesMax"] as const;
export const flagFields = ["digestRequired", "eventTimeRequired", "sliding", "acceptNoCommonScheme", "acceptHoldFailOpen"] as const;

/** The label of each field and a description of its default. */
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

/** Formats a duration in the largest unit that divides it ("36h"), or else in seconds ("1.5s"). */
function durationText(d: Duration | undefined): string {
  if (d === undefined || (d.seconds === 0n && d.nanos === 0)) return "";
  for (const [size, unit] of units) if (d.seconds % size === 0n && d.nanos === 0) return `${d.seconds / size}${unit}`;
  const part = String(d.nanos).padStart(9, "0").replace(/0+$/, "");
  return `${d.seconds}${part === "" ? "" : `.${part}`}s`;
}

/** Parses a duration such as "36h" or "1.5s". Returns undefined if the text is invalid. */
function parseDuration(text: string): { seconds: bigint; nanos: number } | undefined {
  const parts = /^(\d{1,9})\.(\d{1,9})s$/.exec(text.trim());
  if (parts?.[1] !== undefined && parts[2] !== undefined)
    return { seconds: BigInt(parts[1]), nanos: Number(parts[2].padEnd(9, "0")) };
  const whole = parseSeconds(text);
  return whole === undefined ? undefined : { seconds: BigInt(whole), nanos: 0 };
}

export function draftOf(p: ConsumerPolicy | undefined): Draft {
  return {
    onLeaseLoss: p?.onLeaseLoss ?? OnLeaseLoss.UNSPECIFIED,
    onUnavailable: p?.onUnavailable ?? OnUnavailable.UNSPECIFIED,
    acceptHoldFailOpen: p?.acceptHoldFailOpen ?? false,
    redeliveryWindow: durationText(p?.redeliveryWindow),
    retention: durationText(p?.retention),
    leaseDefault: durationText(p?.leaseDefault),
    leaseMax: durationText(p?.leaseMax),
    holdMax: durationText(p?.holdMax),
    attemptsMax: p === undefined || p.attemptsMax === 0 ? "" : String(p.attemptsMax),
    resultBytesMax: p === undefined || p.resultBytesMax === 0 ? "" : String(p.resultBytesMax),
    digestRequired: p?.digestRequired ?? false,
    acceptNoCommonScheme: p?.acceptNoCommonScheme ?? false,
    sliding: p?.sliding ?? false,
    onTooOld: p?.onTooOld ?? OnTooOld.UNSPECIFIED,
    eventTimeRequired: p?.eventTimeRequired ?? false,
  };
}

/** Returns the fields with syntax errors. The server does all other validation. */
export function invalidFields(d: Draft): ReadonlySet<keyof Draft> {
  const invalid = new Set<keyof Draft>();
  for (const name of durationFields) if (d[name] !== "" && parseDuration(d[name]) === undefined) invalid.add(name);
  for (const name of numberFields) if (!/^\d{0,9}$/.test(d[name])) invalid.add(name);
  return invalid;
}

export function policyOf(d: Draft): MessageInitShape<typeof ConsumerPolicySchema> {
  const durations = Object.fromEntries(
    durationFields.flatMap((name) => {
      const duration = parseDuration(d[name]);
      return duration === undefined ? [] : [[name, duration]];
    }),
  );
  return {
    ...durations,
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

/** One edited field, formatted for the review dialog. */
export interface Difference {
  readonly label: string;
  readonly before: string;
  readonly after: string;
}

function displayValue(d: Draft, name: keyof Draft): string {
  const [, defaultText] = fields[name];
  const value = d[name];
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (name === "onLeaseLoss") return d.onLeaseLoss === OnLeaseLoss.UNSPECIFIED ? defaultText : OnLeaseLoss[d.onLeaseLoss];
  if (name === "onUnavailable") return d.onUnavailable === OnUnavailable.UNSPECIFIED ? defaultText : OnUnavailable[d.onUnavailable];
  if (name === "onTooOld") return d.onTooOld === OnTooOld.UNSPECIFIED ? defaultText : OnTooOld[d.onTooOld];
  return value === "" ? `${defaultText} (default)` : String(value);
}

/** Reports whether a field is empty or spells out its default, as "1d" does for "24h". */
export function isDefault(d: Draft, name: keyof Draft): boolean {
  const [, defaultText] = fields[name];
  const text = displayValue(d, name);
  const seconds = parseSeconds(text);
  return d[name] === "" || text === defaultText || (seconds !== undefined && seconds === parseSeconds(defaultText));
}

/** Compares a consumer's note and labels. The order of the labels is ignored. */
export function metadataDifferences(before: ConsumerMetadata, after: ConsumerMetadata): Difference[] {
  const [oldText, newText] = [before, after].map(
    (c) =>
      [...c.labels]
        .sort()
        .map((label) => JSON.stringify(label))
        .join(", ") || "none",
  );
  return [
    ...(oldText === undefined || newText === undefined || oldText === newText ? [] : [{ label: "Labels", before: oldText, after: newText }]),
    ...(before.note === after.note ? [] : [{ label: "Note", before: before.note || "none", after: after.note || "none" }]),
  ];
}

interface ConsumerMetadata {
  readonly labels: readonly string[];
  readonly note: string;
}

export function differences(before: Draft, after: Draft): Difference[] {
  // The cast is safe because `fields` has exactly the keys of Draft.
  const names = Object.keys(fields) as (keyof Draft)[];
  return names.flatMap((name) => {
    const [oldText, newText] = [displayValue(before, name), displayValue(after, name)];
    return oldText === newText ? [] : [{ label: fields[name][0], before: oldText, after: newText }];
  });
}
