/** Turns whatever a handler returned into a completion that the server accepts. */

import type { Completion } from "../api/event.js";
import { Failure, invalid } from "../transport/errors.js";
import type { Draft } from "../transport/request.js";
import { draftOf, encode } from "../transport/request.js";
import { utf8 } from "../encoding/text.js";

/**
 * The effect has happened, so an invalid completion is reduced to its outcome and reported.
 * The check is local because an unprotected run has no server to make it.
 */
export async function storable(completion: Completion): Promise<{ draft: Draft; fault?: Failure }> {
  let rejected = false;
  let checked: Draft | Failure;
  try {
    rejected = String(completion.outcome).toUpperCase() === "REJECTED";
    checked = await draftOf("complete", completion);
  } catch (cause) {
    checked = Object.assign(invalid("complete", "completion", "readable"), { cause });
  }
  if (!(checked instanceof Failure)) checked = brokenLimit(checked) ?? checked;
  if (!(checked instanceof Failure)) return { draft: checked };
  checked.reason = "RESULT_OMITTED";
  checked.detail = "the event was completed without its result";
  checked.applied = true;
  const metadata = { "warifu-invalid": checked.field };
  return { draft: await encode({ outcome: rejected ? "REJECTED" : "SUCCEEDED", metadata }, true), fault: checked };
}

function brokenLimit({ stored: { contentType, metadata } }: Draft): Failure | undefined {
  if (!/^[ -~\u0080-\u{10ffff}]{0,255}$/u.test(contentType)) {
    return invalid("complete", "completion.content_type", "at most 255 characters without control characters");
  }
  const entries = Object.entries(metadata);
  const bytes = entries.reduce((n, [name, value]) => n + utf8(name + value).length, 0);
  if (entries.length <= 16 && bytes <= 4096 && !("" in metadata)) return undefined;
  return invalid("complete", "completion.metadata", "at most 16 named entries and 4096 bytes in total");
}
