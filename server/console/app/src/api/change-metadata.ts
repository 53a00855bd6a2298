import { type MessageInitShape } from "@bufbuild/protobuf";
import { useState } from "react";
import { type ChangeSchema } from "../gen/warifu/v1/admin_pb";

/** Builds the Change message of an admin request. `changeId` is its idempotency key; see useChangeId. */
export function changeMetadata(
  reason: string,
  expectedVersion: bigint,
  changeId: string,
  dryRun = false,
): MessageInitShape<typeof ChangeSchema> {
  return { reason, expectedVersion, changeId, dryRun };
}

/**
 * Returns a function that maps form inputs to a change ID. Equal inputs get the same ID, so a retry after a lost
 * response is applied only once. Different inputs need a new ID: for an ID that it has seen, the server only repeats
 * its first response.
 */
export function useChangeId(): (inputs: unknown) => string {
  const [ids] = useState(() => new Map<string, string>());
  return (inputs) => {
    const key = JSON.stringify(inputs);
    const id = ids.get(key) ?? crypto.randomUUID();
    ids.set(key, id);
    return id;
  };
}
