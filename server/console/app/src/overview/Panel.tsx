import { Box, Center, Group, Loader, Paper, Text, Title } from "@mantine/core";
import { type ReactNode } from "react";
import { type QueryState } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";

interface PanelProps {
  readonly title: string;
  readonly hint?: ReactNode;
  readonly actions?: ReactNode;
  /** The query behind the panel. The panel shows its loading and error states. */
  readonly query?: QueryState;
  readonly children: ReactNode;
}

/** A titled card. The content has no padding, so that tables span the full width. */
export function Panel({ title, hint, actions, query, children }: PanelProps): ReactNode {
  return (
    <Paper component="section" withBorder miw={0} style={{ overflow: "clip" }}>
      <Group justify="space-between" gap="xs" px="md" py="sm">
        <div>
          <Title order={2} fz="sm" fw={600}>
            {title}
          </Title>
          {hint !== undefined && (
            <Text size="xs" c="dimmed">
              {hint}
            </Text>
          )}
        </div>
        {actions}
      </Group>
      {query !== undefined && query.error !== null && (
        <Box px="md" pb="md">
          <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />
        </Box>
      )}
      {query?.isPending === true ? (
        <Center p="lg">
          <Loader size="sm" aria-label="Loading" />
        </Center>
      ) : (
        children
      )}
    </Paper>
  );
}

/** A line of text in a panel, such as its empty state. */
export function PanelNote({ children }: { readonly children: ReactNode }): ReactNode {
  return (
    <Text size="sm" c="dimmed" ta="center" p="lg">
      {children}
    </Text>
  );
}
