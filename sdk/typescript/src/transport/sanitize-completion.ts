/** Turns whatever a handler returned into a completion that the server accepts. */

import type { Completion } from "../api/event.js";
import { utf8 } from "../encoding/text.js";
import { Failure, invalid } from "./errors.js";
import { type PreparedCompletion, encodeCompletion, prepareCompletion } from "./request.js";

/**
 * Validates and encodes a completion. The handler's effect has already happened, so even an invalid completion must be
 * stored: it is reduced to its outcome and returned together with the validation failure. The server's limits are
 * checked here too, because there is no server to check them while the client fails open.
 */
export async function sanitizeCompletion(completion: Completion): Promise<{ prepared: PreparedCompletion; failure?: Failure }> {
  let rejected = false;
  let checked: PreparedCompletion | Failure;
  try {
    rejected = String(completion.outcome).toUpperCase() === "REJECTED";
    checked = await prepareCompletion("complete", completion);
  } catch (cause) {
    checked = Object.assign(invalid("complete", "completion", "readable"), { cause });
  }
  if (!(checked instanceof Failure)) checked = checkLimits(checked) ?? checked;
  if (!(checked instanceof Failure)) return { prepared: checked };
  checked.reason = "RESULT_OMITTED";
  checked.detail = "the event was completed without its result";
  checked.applied = true;
  const metadata = { "warifu-invalid": checked.field };
  return { prepared: await encodeCompletion({ outcome: rejected ? "REJECTED" : "SUCCEEDED", metadata }, true), failure: checked };
}

function checkLimits({ stored: { contentType, metadata } }: PreparedCompletion): Failure | undefined {
  if (!/^[ -~\u0080-\u{10ffff}]{0,255}$/u.test(contentType)) {
    return invalid("complete", "completion.content_type", "at most 255 characters without control characters");
  }
  const entries = Object.entries(metadata);
  const bytes = entries.reduce((n, [name, value]) => n + utf8(name + value).length, 0);
  if (entries.length <= 16 && bytes <= 4096 && !("" in metadata)) return undefined;
  return invalid("complete", "completion.metadata", "at most 16 named entries and 4096 bytes in total");
}
