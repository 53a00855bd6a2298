/** The result of reading a request body, and the HTTP error response (problem details) for each way that it can fail. */

import type { ClaimSettings } from "./claim-settings.js";
import { type Problem, problems } from "./problem.js";

export type BodyRead =
  | { readonly read: "BODY"; readonly body: Uint8Array }
  | { readonly read: ReadFailure };

/** With `keep`, a body that exceeds `max` stays readable for the handler. */
export type ReadBody = (max: number, keep?: boolean) => Promise<BodyRead>;

export type ReadFailure = "TOO_LARGE" | "BROKEN" | "READ_BEFORE" | "NO_MEMORY";

/** Collects a body's chunks, for a caller that accounts for their memory. */
export type Collect = (chunks: AsyncIterable<Uint8Array>) => Promise<BodyRead>;

/**
 * The error for a body that other middleware has already consumed. The request must fail, because without the body,
 * different requests that reuse an idempotency key would look identical.
 */
export const bodyReadBefore =
  "warifu: a body parser consumed the request before the idempotency middleware. Mount the middleware first, or keep " +
  "the bytes: NestFactory.create(AppModule, { rawBody: true }) in NestJS, or " +
  "express.json({ verify: (req, _res, bytes) => { req.rawBody = bytes } }) in Express.";

/** Logs server-side problems and ignores client errors. */
export function logFailure(s: ClaimSettings, p: Problem, error: unknown, eventId?: string): void {
  if (p !== problems.internal && p !== problems.unavailable && p !== problems.outcomeUnknown && p !== problems.inDoubt) return;
  const logger = p === problems.internal ? s.errorLogger : s.logger;
  logger.warn("warifu: request failed", { problem: p.slug, consumer: s.consumer, eventId, error });
}

/** Returns the response for a failed read. READ_BEFORE is a setup error, so it is explained in the log, not to the client. */
export function problemForBody(s: ClaimSettings, failure: ReadFailure): { readonly problem: Problem; readonly detail: string } {
  if (failure === "TOO_LARGE") return { problem: problems.bodyTooLarge, detail: `the limit is ${String(s.requestBytesMax)} bytes` };
  if (failure === "NO_MEMORY") return { problem: problems.unavailable, detail: "other deliveries need the memory for request bodies" };
  if (failure === "BROKEN") return { problem: problems.bodyInvalid, detail: "the body is incomplete" };
  logFailure(s, problems.internal, new Error(bodyReadBefore));
  return { problem: problems.internal, detail: "" };
}
