// A sample application that uses the package. The tests type-check it and never run it.

import { type Claim, createClient, type Handler, textOf, WarifuError } from "@warifu/client";
import * as digest from "@warifu/client/digest";
import * as handlers from "@warifu/client/fetch";
import * as testing from "@warifu/client/testing";

const client = createClient({ url: "http://127.0.0.1:8080", apiKey: "key" });
const handler: Handler = (grant, signal) => {
  signal.throwIfAborted();
  return { body: grant.unprotected ? "" : String(grant.fence + 1n) };
};

/** Handles every decision, so that compilation fails if one is added. */
export function describeClaim(claim: Claim): string {
  switch (claim.decision) {
    case "GRANTED":
      return claim.grant.attemptId;
    case "DUPLICATE":
      return textOf(claim.stored);
    case "IN_PROGRESS":
    case "IN_DOUBT":
      return claim.retryAfterMs.toFixed();
    case "MISMATCH":
    case "TOO_OLD":
      return "";
    case "UNPROTECTED":
      return claim.grant?.attemptId ?? "";
  }
}

export async function main(): Promise<string> {
  try {
    const digests = [await digest.value("order", 1, { quantity: 3 })];
    const result = await client.do({ consumer: "inventory", id: "order-1", digests }, handler, { leaseMs: 30_000 });
    return result.accepted ? "ack" : "nack";
  } catch (error) {
    if (error instanceof WarifuError && error.outcomeUnknown) return "nack";
    throw error;
  }
}

/** Referencing these modules checks that their declarations compile without Node's types. */
export const others = [handlers, testing];

// @ts-expect-error -- an event needs an ID
void client.claim({ consumer: "inventory" });
