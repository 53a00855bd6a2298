import { type Query, useQueryClient } from "@tanstack/react-query";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { ClaimService } from "../gen/warifu/v1/claim_pb";
import { historiesKey } from "../history/useHistories";

const services: readonly unknown[] = [ClaimAdminService.typeName, ClaimService.typeName];

function showsClaims({ queryKey: [kind, call] }: Query): boolean {
  if (kind === historiesKey) return true;
  return typeof call === "object" && call !== null && "serviceName" in call && services.includes(call.serviceName);
}

/**
 * Returns the function to call after an action on claims. Call it after a failure too, because part of the action may
 * have been applied.
 */
export function useClaimsChanged(): () => void {
  const queries = useQueryClient();
  return () => {
    // Counts, findings and audit entries on other pages follow the claims. Those pages must not open with old data.
    queries.removeQueries({ predicate: (query) => query.getObserversCount() === 0 });
    // A response that is on its way may predate the change.
    void queries.cancelQueries({ predicate: showsClaims }).then(() => queries.invalidateQueries({ predicate: showsClaims }));
  };
}
