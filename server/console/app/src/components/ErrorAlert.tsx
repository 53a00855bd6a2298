import { Alert, Button, Code, Group, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { describeError } from "../api/errors";
import { formatMillis } from "../format/time";

/** Shows an API error, including the request ID for finding it in the server log. */
export function ErrorAlert({ error, onRetry }: { readonly error: unknown; readonly onRetry?: () => void }): ReactNode {
  const p = describeError(error);
  return (
    <Alert color="red" title={p.title} role="alert" variant="light">
      <Text size="sm">{p.message}</Text>
      {p.field !== "" && (
        <Text size="sm">
          {p.field}: {p.limit}
        </Text>
      )}
      <Text size="sm">
        {p.notApplied && "Nothing was changed. "}
        {p.retryMs !== undefined && `Try again in ${formatMillis(p.retryMs)}.`}
      </Text>
      <Group mt="xs" gap="xs">
        <Code>{p.code}</Code>
        {p.reason !== "" && <Code>{p.reason}</Code>}
        {p.requestId !== "" && <Code>request {p.requestId}</Code>}
        {onRetry !== undefined && (
          <Button size="compact-sm" variant="default" onClick={onRetry}>
            Try again
          </Button>
        )}
      </Group>
    </Alert>
  );
}
