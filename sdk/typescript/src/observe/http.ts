/**
 * With an observing backend, the middleware refuses no request for lack of a key, a caller or a fingerprint. It still
 * refuses a body that did not arrive, and sends a response that `principal` has thrown.
 */

import type { ObservedEvent } from "../api/observing.js";
import { rawContent } from "../http/fingerprint.js";
import { type Found, Identifier } from "../http/identify.js";
import type { BodyRead, ReadBody } from "../http/request-body.js";
import { thrownResponse } from "../http/thrown-response.js";

export async function identifyObserved(
  identifier: Identifier<unknown>,
  readBody: ReadBody,
  requests: readonly object[],
): Promise<Found> {
  const { settings, request } = identifier;
  const last: { read?: BodyRead["read"] } = {};
  const read: ReadBody = async (max) => {
    const body = await readBody(max, true);
    last.read = body.read;
    return body;
  };
  let unusable: unknown;
  try {
    const found = await identifier.identify(read, requests);
    if (found.found === "EVENT") identifier.event = withRelaxed(identifier.event);
    if (found.found !== "REFUSED" || last.read === "BROKEN") return found;
    if (request instanceof Request && thrownResponse(found.error, request)) return found;
    unusable = new Error(`${found.problem.slug}: ${found.detail || found.problem.title}`, { cause: found.error });
  } catch (error) {
    unusable = error;
  }
  const event = await withoutDigests(identifier, requests).catch(() => undefined);
  if (event !== undefined) {
    identifier.event = { ...event, unusable };
    return { found: "EVENT" };
  }
  settings.backend.observing?.unusable(settings.consumer, unusable);
  return { found: "PASS" };
}

/** Names the form that `doRelaxed` would claim. */
function withRelaxed(event: ObservedEvent): ObservedEvent {
  const digests = event.digests?.slice(1) ?? [];
  return digests.length === 0 ? event : { ...event, alternatives: [{ ...event, digests }] };
}

/** Returns the event if only its fingerprint is unusable. Its ID alone prevents a second run after the switch. */
async function withoutDigests(identifier: Identifier<unknown>, requests: readonly object[]): Promise<ObservedEvent | undefined> {
  const { settings, view, request, body } = identifier;
  if (body === undefined) return undefined;
  const again = new Identifier({ ...settings, fingerprint: rawContent(), defaultFingerprint: false }, view, request);
  const { found } = await again.identify(() => Promise.resolve({ read: "BODY", body }), requests);
  return found === "EVENT" ? { ...again.event, digests: [] } : undefined;
}
