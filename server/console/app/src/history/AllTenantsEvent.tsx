import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Badge, Button, List, Loader, Stack, Table, Text } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { SearchX } from "lucide-react";
import { useState, type ReactNode } from "react";
import { useAutoPaging } from "../app/useAutoPaging";
import { DataTable } from "../components/DataTable";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode, EscapedText } from "../components/formatted-text";
import { Empty } from "../components/Page";
import { stateBadge } from "../format/claim";
import { plural } from "../format/numbers-and-bytes";
import { type EventHistory, HistoryService } from "../gen/warifu/v1/history_pb";
import { Notice } from "./History";

/** The search pauses after this many calls, which cover up to 2,000 tenants. */
const pagesPerRound = 20;

/** Finds an event ID in every tenant. It does not poll, because each search reads every consumer. */
export function AllTenantsEvent({ eventId }: { readonly eventId: string }): ReactNode {
  const query = useInfiniteQuery(
    HistoryService.method.explainEvent,
    { eventId, allTenants: true, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, gcTime: 0 },
  );
  const [pagesMax, setPagesMax] = useState(pagesPerRound);
  const pages = query.data?.pages ?? [];
  const searching = useAutoPaging(query, pages.length < pagesMax) || query.isFetching;
  const histories = pages.flatMap((page) => page.histories);
  const remaining = plural(pages.at(-1)?.tenantsRemaining ?? 0, "tenant");
  const resume = (): void => {
    setPagesMax(pages.length + pagesPerRound);
    void (query.hasNextPage ? query.fetchNextPage() : query.refetch());
  };
  return (
    <>
      <Text size="xl" fw={600} style={{ whiteSpace: "pre-wrap" }} data-testid="event-id">
        <EscapedCode text={eventId} />
      </Text>
      <Text size="sm" fw={500} aria-live="polite">
        {query.data !== undefined && `${plural(histories.length, "match", "matches")} ${query.hasNextPage ? "so far" : "in all tenants"}`}
        {searching && query.hasNextPage && `, ${remaining} left to search…`}
      </Text>
      {query.error !== null && <ErrorAlert error={query.error} onRetry={resume} />}
      {!searching && query.hasNextPage && (
        <Notice title="The search is incomplete">
          <Stack gap="xs" align="flex-start">
            The event may also be in the {remaining} left to search.
            <Button size="xs" variant="default" onClick={resume}>
              Continue searching
            </Button>
          </Stack>
        </Notice>
      )}
      {histories.length > 0 && (
        <DataTable label="Matches" columns={["Tenant", "Consumer", "State", "Summary"]}>
          {histories.map((history) => (
            <Match key={`${history.tenant} ${history.consumer}`} eventId={eventId} history={history} />
          ))}
        </DataTable>
      )}
      {searching && <Loader aria-label="Loading" />}
      {query.isSuccess && !query.hasNextPage && histories.length === 0 && (
        <NotFound eventId={eventId} dropped={pages.some((page) => page.deliveriesDroppedUntil !== undefined)} />
      )}
    </>
  );
}

function Match({ eventId, history }: { readonly eventId: string; readonly history: EventHistory }): ReactNode {
  const badge = stateBadge(history.record);
  return (
    <Table.Tr>
      <Table.Td style={{ overflowWrap: "anywhere" }} miw={140}>
        <Link to="/events" search={{ tenant: history.tenant, id: eventId }}>
          {history.tenant}
        </Link>
      </Table.Td>
      <Table.Td data-label="Consumer" miw={140}>
        <EscapedText text={history.consumer} />
      </Table.Td>
      <Table.Td data-label="State" miw={120}>
        <Badge variant="light" color={badge.color}>
          {badge.label}
        </Badge>
      </Table.Td>
      <Table.Td data-label="Summary">
        <EscapedText text={history.summary} />
      </Table.Td>
    </Table.Tr>
  );
}

function NotFound({ eventId, dropped }: { readonly eventId: string; readonly dropped: boolean }): ReactNode {
  return (
    <Empty title="No tenant has history for this event ID" icon={SearchX}>
      <List size="sm" spacing={4}>
        {eventId.trim() !== eventId && <List.Item>The ID starts or ends with whitespace.</List.Item>}
        <List.Item>IDs must match exactly, including case.</List.Item>
        <List.Item>To search by a reference, such as an idempotency key, select a tenant.</List.Item>
        <List.Item>History is deleted with the claim when its retention ends.</List.Item>
        {dropped && <List.Item>A tenant reached its history limit, so a rejected delivery may be missing.</List.Item>}
      </List>
    </Empty>
  );
}
