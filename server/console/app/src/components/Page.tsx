import { Button, Card, Group, Loader, Stack, Text, ThemeIcon, Title } from "@mantine/core";
import { useDocumentTitle } from "@mantine/hooks";
import { Inbox, type LucideIcon } from "lucide-react";
import { type ReactNode } from "react";
import { ErrorAlert } from "./ErrorAlert";
import { maxAutoRefreshPages } from "../app/settings";

interface PageProps {
  readonly title: string;
  readonly intro: string;
  /** Controls to show beside the title. */
  readonly actions?: ReactNode;
  readonly children: ReactNode;
}

/** The common layout of a view. It also sets the document title. */
export function Page({ title, intro, actions, children }: PageProps): ReactNode {
  useDocumentTitle(`${title} · Warifu`);
  return (
    <Stack>
      <Group justify="space-between" align="flex-start">
        <div style={{ flex: "1 1 320px" }}>
          <Title order={1} size="h3">
            {title}
          </Title>
          <Text c="dimmed" size="sm">
            {intro}
          </Text>
        </div>
        {actions}
      </Group>
      {children}
    </Stack>
  );
}

interface EmptyProps {
  readonly title: string;
  readonly icon?: LucideIcon;
  readonly children?: ReactNode;
}

/** An empty state. The children tell the user what to do next. */
export function Empty({ title, icon: Icon = Inbox, children }: EmptyProps): ReactNode {
  return (
    <Card py={40}>
      <Stack align="center" gap="xs" role="status">
        <ThemeIcon variant="light" color="gray" size={44} radius="xl">
          <Icon size={22} />
        </ThemeIcon>
        <Text fw={600} ta="center">
          {title}
        </Text>
        <Text component="div" size="sm" c="dimmed" maw="min(100%, 640px)">
          {children}
        </Text>
      </Stack>
    </Card>
  );
}

export interface QueryState {
  readonly error: unknown;
  readonly isPending: boolean;
  readonly refetch: () => unknown;
}

interface PagedListProps {
  readonly query: QueryState & {
    readonly hasNextPage: boolean;
    readonly isFetchingNextPage: boolean;
    readonly fetchNextPage: () => unknown;
    readonly data: { readonly pages: readonly unknown[] } | undefined;
  };
  /** The number of rows in `children`. */
  readonly count: number;
  readonly empty: string;
  readonly children: ReactNode;
}

/** Wraps a paginated list with its error, loading and empty states and a "Load more" button. */
export function PagedList({ query, count, empty, children }: PagedListProps): ReactNode {
  return (
    <>
      {query.error !== null && <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />}
      {query.isPending && query.error === null && <Loader aria-label="Loading" />}
      {!query.isPending && query.error === null && count === 0 && !query.hasNextPage && <Empty title={empty} />}
      {count > 0 && children}
      {(query.data?.pages.length ?? 0) > maxAutoRefreshPages && (
        <Text size="sm" c="dimmed">
          Auto-refresh is off for long lists.
        </Text>
      )}
      {query.hasNextPage && (
        <Button variant="default" onClick={() => void query.fetchNextPage()} loading={query.isFetchingNextPage}>
          Load more
        </Button>
      )}
    </>
  );
}
