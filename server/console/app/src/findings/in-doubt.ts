import { type Finding } from "../gen/warifu/v1/admin_pb";

/** True if the server opens and closes the finding with its claims. A person can only assign it. */
export function followsClaims(finding: Pick<Finding, "kind">): boolean {
  return finding.kind === "in_doubt";
}

export interface WaitingClaims {
  readonly count: number;
  readonly oldest: Date | undefined;
}

/** Reads the details of an in-doubt finding. Returns undefined if they have no count. */
export function waitingClaims(details: string): WaitingClaims | undefined {
  let doc: unknown;
  try {
    doc = JSON.parse(details);
  } catch {
    return undefined;
  }
  if (typeof doc !== "object" || doc === null || !("count" in doc) || typeof doc.count !== "number") return undefined;
  const oldest = "oldest_us" in doc && typeof doc.oldest_us === "number" ? new Date(doc.oldest_us / 1000) : undefined;
  return { count: doc.count, oldest };
}
