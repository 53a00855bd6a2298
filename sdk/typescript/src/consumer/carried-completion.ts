/**
 * A worker that stops during an outage of Warifu would take its unconfirmed completions with it, and the next worker would
 * repeat their effects. It parks such a message with its completion instead. Warifu accepts that from any worker, until it has
 * granted the event again.
 */

import { WarifuError } from "../api/error.js";
import type { Completion, ProtectedGrant, WarifuEvent } from "../api/event.js";
import { utf8 } from "../encoding/text.js";
import { checkFieldNames, checkValues } from "../transport/completion-types.js";
import { base64UrlDecode, base64UrlEncode } from "./base64-url.js";
import { textOf } from "./finished-runs.js";
import type { Identified } from "./identity.js";
import { stranger } from "./qualified-record.js";
import type { ServiceClient } from "./supervisor.js";

/** The API's limit. */
const resultBytesMax = 512 << 10;

/** A finished run, and the grant under which it ran. */
export interface CarriedCompletion extends Pick<ProtectedGrant, "attemptId" | "fence"> {
  /** The event's `keyOf`. A wrapping handler can claim another event than the message's. */
  readonly event: string;
  readonly done: Completion;
  /** The body did not fit in the copy. */
  readonly omitted?: boolean;
}

interface Holder {
  readonly identity: Identified;
}

/** Completions by event. A message with other content must not use one. */
export class Completions {
  readonly #byId = new Map<string, readonly [Holder, CarriedCompletion]>();

  set(holder: Holder, completion: CarriedCompletion): void {
    this.#byId.set(holder.identity.id, [holder, completion]);
  }

  get({ identity }: Holder): CarriedCompletion | undefined {
    const [holder, completion] = this.#byId.get(identity.id) ?? [];
    return holder && textOf(holder.identity.content?.digests) === textOf(identity.content?.digests) ? completion : undefined;
  }

  delete(holder: Holder): void {
    if (this.#byId.get(holder.identity.id)?.[0] === holder) this.#byId.delete(holder.identity.id);
  }
}

/** Returns the text to append to the identity header. sdk/vectors/README.md defines it. */
export function encodeCompletion(carried: CarriedCompletion | undefined, withBody: boolean): string {
  if (carried === undefined) return "";
  // Like `do`, keep only the outcome of an invalid completion, or its body beside an unknown field.
  const { done } = carried;
  const valid = checkValues("complete", done) === undefined && (Boolean(done.body?.length) || !checkFieldNames("complete", done));
  const { outcome } = done;
  const { body = "", contentType, metadata }: Completion = valid ? done : {};
  const bytes = typeof body === "string" ? utf8(body) : body;
  const fields = new URLSearchParams({ done: [carried.attemptId, carried.fence, outcome === "REJECTED" ? outcome : "SUCCEEDED"].join(".") });
  fields.set("of", carried.event);
  if (contentType) fields.set("type", contentType);
  for (const name of Object.keys(metadata ?? {}).sort()) fields.set(`meta.${name}`, metadata?.[name] ?? "");
  if (valid && carried.omitted !== true && bytes.length <= (withBody ? resultBytesMax : 0)) {
    fields.set("result", base64UrlEncode(bytes));
  }
  return `&${fields.toString()}`;
}

/** Returns undefined unless the header has a valid completion. */
export function decodeCompletion(header: string): CarriedCompletion | undefined {
  const fields = new URLSearchParams(header);
  const [, attemptId, fence = "", outcome] = /^([\da-f-]{36})\.([1-9]\d{0,18})\.(SUCCEEDED|REJECTED)$/i.exec(fields.get("done") ?? "") ?? [];
  const body = base64UrlDecode(fields.get("result") ?? "");
  if (attemptId === undefined || body === undefined) return undefined;
  const named = [...fields].filter(([name]) => name.startsWith("meta."));
  const done: Completion = {
    outcome: outcome === "REJECTED" ? outcome : "SUCCEEDED",
    body,
    contentType: fields.get("type") ?? "",
    metadata: Object.fromEntries(named.map(([name, value]) => [name.slice("meta.".length), value])),
  };
  return { event: fields.get("of") ?? "", attemptId, fence: BigInt(fence), done, omitted: !fields.has("result") };
}

/** Replaces an omitted body by one that the client omits too. Duplicates then see TOO_LARGE, and not an empty result. */
export function completionOf({ done, omitted }: Pick<CarriedCompletion, "done" | "omitted">): Completion {
  return omitted === true ? { ...done, body: new Uint8Array(resultBytesMax + 1) } : done;
}

/** Rejects if the completion should be sent again. The next claim shows whether it was stored. */
export async function sendCompletion(
  client: ServiceClient,
  { consumer, id }: WarifuEvent,
  carried: CarriedCompletion,
  signal: AbortSignal,
): Promise<void> {
  const { attemptId, fence, done: { outcome = "SUCCEEDED" } } = carried;
  const grant: ProtectedGrant = { ...stranger, consumer, eventId: id, attemptId, fence };
  // Like `do`, store the outcome alone if the completion is invalid.
  for (const completion of [carried, { done: { outcome }, omitted: true }]) {
    try {
      await client.complete?.(grant, completionOf(completion), { signal });
      return;
    } catch (error) {
      if (!(error instanceof WarifuError) || !["STALE", "RESULT_CONFLICT", "INVALID"].includes(error.kind)) throw error;
      if (error.kind !== "INVALID") return;
    }
  }
}
