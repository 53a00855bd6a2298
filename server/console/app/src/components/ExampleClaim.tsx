import { Code } from "@mantine/core";
import { type ReactNode } from "react";
import { apiUrl } from "../app/server-config";

/** An example curl command for views that have no claims to show yet. */
export function ExampleClaim(): ReactNode {
  return (
    <Code block tabIndex={0}>{`curl -sS ${apiUrl}/warifu.v1.ClaimService/Claim \\
  -H "Authorization: Bearer $WARIFU_API_KEY" -H 'Content-Type: application/json' \\
  -d '{"consumer":"demo","eventId":"hello-1","lease":"300s"}'`}</Code>
  );
}
