import { Select } from "@mantine/core";
import { type ReactNode } from "react";
import { toMillis } from "../format/time";
import { type ClaimRecord } from "../gen/warifu/v1/claim_pb";

/** Orders claims by the time of their first claim. The values appear in URLs. */
export type AgeOrder = "oldest" | "newest";

export function parseAgeOrder(text: unknown): AgeOrder | undefined {
  return text === "oldest" || text === "newest" ? text : undefined;
}

export function sortByAge(claims: readonly ClaimRecord[], order: AgeOrder): ClaimRecord[] {
  const sign = order === "oldest" ? 1 : -1;
  return claims
    .map((claim) => ({ claim, at: claim.claimedAt === undefined ? 0 : toMillis(claim.claimedAt) }))
    .sort((a, b) => sign * (a.at - b.at))
    .map(({ claim }) => claim);
}

export interface AgeOrderProps {
  /** Undefined keeps the store's order. */
  readonly order: AgeOrder | undefined;
  readonly onOrderChange: (order: AgeOrder | undefined) => void;
}

const options = [
  { value: "none", label: "Unsorted" },
  { value: "oldest", label: "Oldest first" },
  { value: "newest", label: "Newest first" },
];

export function AgeOrderControl({ order, onOrderChange }: AgeOrderProps): ReactNode {
  return (
    <Select
      aria-label="Order"
      w={140}
      data={options}
      value={order ?? "none"}
      allowDeselect={false}
      onChange={(value) => onOrderChange(parseAgeOrder(value))}
    />
  );
}
