import { Alert, Button, Code, Group, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { describeError } from "../api/errors";
import { formatMillis } from "../format/time";

/** Shows an API error, including the request ID for finding it in the server log. */
export function ErrorAlert({ error, onRetry }: { readonly error: unknown; readonly onRetry?: () => void }): ReactNode {
  const details = describeError(error);
  const inMessage = details.message.includes(details.field) && details.message.includes(details.limit);
  return (
    <Alert color="red" title={details.title} role="alert" variant="light">
      <Text size="sm">{details.message}</Text>
      {details.field !== "" && !inMessage && (
        <Text size="sm">
          {details.field}: {details.limit}
        </Text>
      )}
      <Text size="sm">
        {details.notApplied && "Nothing was changed. "}
        {details.retryMs !== undefined && `Try again in ${formatMillis(details.retryMs)}.`}
      </Text>
      <Group mt="xs" gap="xs">
        <Code>{details.code}</Code>
        {details.reason !== "" && <Code>{details.reason}</Code>}
        {details.requestId !== "" && <Code>request {details.requestId}</Code>}
        {onRetry !== undefined && (
          <Button size="compact-sm" variant="default" onClick={onRetry}>
            Try again
          </Button>
        )}
      </Group>
    </Alert>
  );
}
