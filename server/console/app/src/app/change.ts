import { type MessageInitShape } from "@bufbuild/protobuf";
import { useState } from "react";
import { type ChangeSchema } from "../gen/warifu/v1/admin_pb";

/**
 * What a change says about itself. The ID is made once for what somebody wants, so that
 * sending it again after a lost reply changes nothing twice.
 */
export function changeMetadata(
  reason: string,
  expectedVersion: bigint,
  changeId: string,
  dryRun = false,
): MessageInitShape<typeof ChangeSchema> {
  return { reason, expectedVersion, changeId, dryRun };
}

/**
 * One ID for what somebody wants, however often it is sent; another one for what is wanted
 * instead: the server answers an ID as it did first, whatever comes with it later.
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
