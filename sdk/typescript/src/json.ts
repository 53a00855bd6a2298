/** A variant of `client.do` for handlers that return a value. The value is stored as JSON and returned to duplicates. */

import type { ClaimOptions, Doer } from "./api/call.js";
import { WarifuError } from "./api/error.js";
import type { Applied, AppliedUnprotected, Completion, Duplicate, Grant, Refusal, Stored, WarifuEvent } from "./api/event.js";
import { findCause, findMark, reject, throwIfError } from "./do/handler-error.js";
import { messageOf, textOf, utf8 } from "./encoding/text.js";
import { stepsOf } from "./steps/attach.js";
import type { Codec } from "./steps/value.js";
import { invalid } from "./transport/errors.js";
import { checkText } from "./transport/request.js";

export type { Codec } from "./steps/value.js";

const jsonType = "application/json";
/** The metadata key that marks a result that could not be encoded as JSON. The SDKs' own keys start with "warifu-". */
const unencodableKey = "warifu-unencodable";
const rejectionKey = "warifu-rejection";
/** The maximum number of rejection types in one call, and the maximum length of a name in bytes. */
const rejectionsMax = 64;
const rejectionNameMax = 64;

/**
 * Describes an error type that is a permanent business rejection. If a handler throws such an error, directly or as
 * a `cause`, the event is rejected. The error is stored as JSON under `name` and returned to every duplicate.
 */
export interface Rejection<E extends Error> {
  /**
   * The stored name of the error type: 1-64 bytes. Keep it the same while events are retained, even if you rename
   * the class.
   */
  readonly name: string;
  /** Reports whether the error is of this type. */
  is(error: unknown): error is E;
  /** Returns the value to store for the error. */
  encode(error: E): unknown;
  /** Rebuilds the error from the stored value, or throws if it cannot. */
  decode(value: unknown): E;
}

/** Options for `doJSON`. */
export interface JSONOptions<T, E extends Error> extends ClaimOptions {
  /** Validates or converts the stored value, and throws if it is not a T. By default the value is not checked. */
  readonly decode?: (value: unknown) => T;
  /** Converts the value to and from JSON, so that duplicates get the first caller's type. It overrides `decode`. */
  readonly codec?: Codec<T>;
  /** The handler errors that reject the event permanently and are returned to duplicates. */
  readonly rejections?: readonly Rejection<E>[];
}

/** The event was completed, by this call or an earlier one. */
export type Done = Applied | AppliedUnprotected | Duplicate;

/**
 * The result of `doJSON`. Switch on `is`.
 *
 * - VALUE: `value` is what the handler returned, in this call or an earlier one.
 * - REJECTED: the event was rejected permanently. If the error is one of `rejections`, `rejection` is the typed
 *   error. It is rebuilt from the stored form, also for the first caller.
 * - NO_RESULT: the event is completed, but its value was omitted, is too large or cannot be decoded as a T. `why`
 *   gives the cause. Acknowledge the message, because the event must not run again.
 * - REFUSED: the handler did not run. See `result.decision`.
 */
export type JSONResult<T, E extends Error> =
  | { readonly is: "VALUE"; readonly value: T; readonly result: Done }
  | { readonly is: "REJECTED"; readonly rejection: E | undefined; readonly result: Done }
  | { readonly is: "NO_RESULT"; readonly why: string; readonly result: Done }
  | { readonly is: "REFUSED"; readonly result: Refusal };

/**
 * Like `do`, but for a handler that returns a value. It throws the same errors, and a returned Error counts as thrown.
 * If the value cannot be encoded as JSON, the event is completed without a body, because its effect has happened.
 * The result is then NO_RESULT.
 *
 * The first caller gets the handler's own value. Without a `codec`, a duplicate gets that value after a JSON round
 * trip: a Date becomes a string, a Map or Set becomes `{}`, and a class instance becomes a plain object.
 * A bigint, NaN or undefined gives every caller NO_RESULT.
 */
export async function doJSON<T, E extends Error = never>(
  client: Doer,
  event: WarifuEvent,
  handler: (grant: Grant, signal: AbortSignal) => T | Promise<T>,
  options: JSONOptions<T, E> = {},
): Promise<JSONResult<T, E>> {
  const rejections = options.rejections ?? [];
  checkRejections(rejections);
  let returned: { value: T; problem: string | undefined } | undefined;
  const result = await client.do(
    event,
    async (grant, signal) => {
      const steps = stepsOf(grant);
      if (steps) steps.isRejection = (error) => toRejection(rejections, error) !== error;
      try {
        const value = throwIfError(await handler(grant, signal));
        const [completion, problem] = encodeValue(() => (options.codec === undefined ? value : options.codec.encode(value)));
        returned = { value, problem };
        return completion;
      } catch (error) {
        throw toRejection(rejections, error);
      }
    },
    options,
  );
  switch (result.decision) {
    case "GRANTED":
    case "UNPROTECTED":
      if (result.stored.outcome === "REJECTED" || returned === undefined) return decodeResult(result, options);
      if (returned.problem !== undefined) {
        if (!client.observing) return { is: "NO_RESULT", why: returned.problem, result };
        client.observing.unusable(event.consumer, returned.problem);
      }
      return { is: "VALUE", value: returned.value, result };
    case "DUPLICATE":
      return decodeResult(result, options);
    default:
      return { is: "REFUSED", result };
  }
}

/**
 * Encodes a value as a completion. It returns encoding errors instead of throwing them, because the effect has happened
 * and the event must still be completed.
 */
function encodeValue(getValue: () => unknown): [completion: Completion, problem: string | undefined] {
  try {
    const value = getValue();
    // Despite its type, JSON.stringify returns undefined for undefined and for functions.
    const body = JSON.stringify(value, rejectNonFinite) as string | undefined;
    if (body === undefined) throw new TypeError(`cannot encode a value of type ${typeof value} as JSON`);
    return [{ contentType: jsonType, body: utf8(body) }, undefined];
  } catch (error) {
    const why = messageOf(error);
    return [{ contentType: jsonType, metadata: { [unencodableKey]: "true" } }, why];
  }
}

/** A `JSON.stringify` replacer that throws on NaN and Infinity, which duplicates would otherwise receive as null. */
function rejectNonFinite(_: string, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`cannot encode ${String(value)} as JSON`);
  return value;
}

function decodeResult<T, E extends Error>(result: Done, options: JSONOptions<T, E>): JSONResult<T, E> {
  const s = result.stored;
  if (s.outcome === "REJECTED") return { is: "REJECTED", rejection: rejectionOf(s, options.rejections ?? []), result };
  try {
    const value = parseBody(s);
    if (options.codec !== undefined) return { is: "VALUE", value: options.codec.decode(value), result };
    // Without `decode`, the caller vouches for the type.
    return { is: "VALUE", value: options.decode === undefined ? (value as T) : options.decode(value), result };
  } catch (error) {
    return { is: "NO_RESULT", why: messageOf(error), result };
  }
}

function parseBody(s: Stored): unknown {
  if (s.omitted !== "NONE") throw new Error(`the body was omitted: ${s.omitted}`);
  if (s.metadata[unencodableKey] !== undefined) throw new Error("the original value could not be encoded");
  const kind = (s.contentType.split(";")[0] ?? "").trim().toLowerCase();
  if (kind !== jsonType) {
    throw new Error(`the stored content type is ${JSON.stringify(s.contentType.slice(0, 64))}, not ${jsonType}`);
  }
  return JSON.parse(textOf(s));
}

function rejectionOf<E extends Error>(s: Stored, rejections: readonly Rejection<E>[]): E | undefined {
  const kind = rejections.find((r) => r.name === s.metadata[rejectionKey]);
  try {
    return kind?.decode(parseBody(s));
  } catch {
    return undefined; // report the rejection without a typed error
  }
}

/**
 * Converts a handler's error to a rejection if it matches one of `rejections`. An error that the handler already marked
 * with `reject()` or `retryable()` is returned unchanged.
 */
function toRejection<E extends Error>(rejections: readonly Rejection<E>[], error: unknown): unknown {
  if (findMark(error) !== undefined) return error;
  for (const kind of rejections) {
    const match = findCause(error, (e): e is E => !(e instanceof WarifuError) && kind.is(e));
    if (match === undefined) continue;
    // The rejection is permanent even if the error cannot be encoded.
    const [{ body }] = encodeValue(() => kind.encode(match));
    return reject({ contentType: jsonType, ...(body !== undefined && { body }), metadata: { [rejectionKey]: kind.name } });
  }
  return error;
}

function checkRejections(rejections: readonly { readonly name: string }[]): void {
  const names = new Set(rejections.map((r) => r.name));
  const valid = rejections.every((r) => r.name !== "" && utf8(r.name).length <= rejectionNameMax);
  if (!valid || names.size !== rejections.length) {
    throw invalid("do", "rejections", `Rejection values with distinct names of 1-${String(rejectionNameMax)} bytes`).error();
  }
  const problem = rejections.length > rejectionsMax
    ? invalid("do", "rejections", `at most ${String(rejectionsMax)}`)
    : rejections.map(({ name }) => checkText("do", "rejections", name)).find((f) => f !== undefined);
  if (problem !== undefined) throw problem.error();
}
