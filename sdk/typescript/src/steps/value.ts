/** Converts a step's value to JSON and back. */

import { type StepReport, stepReport } from "../api/step-report.js";
import { textOf, typeOf, utf8 } from "../encoding/text.js";

/** Converts a value that JSON does not preserve, such as a Date, Map or bigint, to one that it does, and back. */
export interface Codec<T> {
  /** Returns the value to pass to `JSON.stringify`. If it throws, the event or step finishes without a result. */
  encode(value: T): unknown;
  /** Rebuilds the value from what `JSON.parse` returned. If it throws, the caller gets NO_RESULT. */
  decode(stored: unknown): T;
}

/** Stands for a bigint, Map, Set or typed array in a step's value. Without a `codec`, that step throws NO_RESULT. */
export interface NeedsCodec {
  readonly needsCodec: never;
}

/**
 * A value after a JSON round trip. A Date becomes a string, and a class instance loses its methods. `undefined` becomes
 * null, except in a property, which is left out.
 */
export type AsJSON<T> = unknown extends T ? unknown
  : T extends string | number | boolean | null ? T
  : T extends Record<"toJSON", () => infer J> ? AsJSON<J>
  : T extends bigint | ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | ArrayBufferView ? NeedsCodec
  : T extends readonly unknown[] ? { -readonly [I in keyof T]: AsJSON<T[I]> }
  : T extends (...args: never) => unknown ? null
  : T extends object ? {
    [K in keyof T as T[K] extends (...args: never) => unknown ? never : K]:
      undefined extends T[K] ? AsJSON<Exclude<T[K], undefined>> | undefined : AsJSON<T[K]>;
  }
  : null;

/** Returns the report of a step that has finished with the value. It throws if JSON would lose data. */
export function finishedWith(name: string, value: unknown): StepReport {
  // Despite its type, JSON.stringify returns undefined for undefined and for functions.
  const text = JSON.stringify(value, refuseLoss) as string | undefined;
  return { ...stepReport(name, "FINISHED"), result: utf8(text ?? "null") };
}

function refuseLoss(_: string, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`cannot encode ${String(value)} as JSON`);
  if (ArrayBuffer.isView(value) || isOpaque(value)) throw new TypeError(`cannot encode a ${typeOf(value)} as JSON`);
  return value;
}

/** Recognizes an instance whose whole state is hidden from JSON, such as a Map or a Response. */
function isOpaque(value: unknown): boolean {
  if (typeof value !== "object" || value === null || Array.isArray(value)) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  const plain = prototype === null || Object.getPrototypeOf(prototype) === null; // also for an object of another realm
  return value instanceof Map || value instanceof Set || (!plain && Object.keys(value).length === 0);
}

export function valueOf({ result, omitted }: StepReport): unknown {
  if (omitted !== "NONE") throw new Error(`it was omitted: ${omitted}`);
  return JSON.parse(textOf({ body: result }));
}
