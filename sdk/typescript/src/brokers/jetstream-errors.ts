/** Classifies the errors of the NATS client. */

import { JetStreamApiCodes, JetStreamApiError } from "@nats-io/jetstream";
import { DeniedError } from "./permissions.js";

export function hasCode(error: unknown, ...codes: number[]): boolean {
  return error instanceof JetStreamApiError && codes.includes(error.code);
}

export function isMissing(error: unknown): boolean {
  return hasCode(error, JetStreamApiCodes.StreamNotFound, JetStreamApiCodes.ConsumerNotFound);
}

export function denial(cause: unknown): DeniedError | undefined {
  const violation = cause instanceof Error && [cause, cause.cause].find((e) => e instanceof Error && e.name === "PermissionViolationError");
  return violation instanceof Error ? new DeniedError(`${violation.message}; give the user this permission`, { cause }) : undefined;
}

export function explain(error: unknown): never {
  throw denial(error) ?? error;
}
