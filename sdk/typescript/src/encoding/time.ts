/** Converts between milliseconds and protobuf's time types. */

/** A google.protobuf.Duration or Timestamp. */
export interface Span {
  readonly seconds: bigint;
  readonly nanos: number;
}

/** Rounds to whole milliseconds. */
export function durationOf(ms: number): Span {
  const whole = Math.round(ms);
  const seconds = Math.trunc(whole / 1000);
  return { seconds: BigInt(seconds), nanos: (whole - seconds * 1000) * 1_000_000 || 0 };
}

/** Converts Unix milliseconds. Unlike a duration, a timestamp never has negative nanoseconds. */
export function timestampOf(ms: number): Span {
  const seconds = Math.floor(ms / 1000);
  return { seconds: BigInt(seconds), nanos: (Math.trunc(ms) - seconds * 1000) * 1_000_000 };
}

/** Rounds to whole milliseconds. An absent value is 0. */
export function msOf(span: Span | undefined): number {
  return span === undefined ? 0 : Number(span.seconds) * 1000 + Math.round(span.nanos / 1_000_000);
}
