/** Durations and instants as messages have them. */

/** A google.protobuf.Duration, or a Timestamp: since 1970. */
export interface Span {
  readonly seconds: bigint;
  readonly nanos: number;
}

/** Whole milliseconds. */
export function durationOf(ms: number): Span {
  const whole = Math.round(ms);
  const seconds = Math.trunc(whole / 1000);
  return { seconds: BigInt(seconds), nanos: (whole - seconds * 1000) * 1_000_000 || 0 };
}

/** An instant: its nanoseconds are never negative. */
export function timestampOf(ms: number): Span {
  const seconds = Math.floor(ms / 1000);
  return { seconds: BigInt(seconds), nanos: (Math.trunc(ms) - seconds * 1000) * 1_000_000 };
}

/** In whole milliseconds. */
export function msOf(span: Span | undefined): number {
  return span === undefined ? 0 : Number(span.seconds) * 1000 + Math.round(span.nanos / 1_000_000);
}
