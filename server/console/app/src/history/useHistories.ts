import { type Timestamp } from "@bufbuild/protobuf/wkt";
import { type Client, createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { useQuery, type UseQueryResult } from "@tanstack/react-query";
import { useAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { type EventHistory, HistoryService } from "../gen/warifu/v1/history_pb";

/** The most pages to fetch when looking up an event. The server searches 500 consumers per page, so this covers 10,000. */
export const pagesMax = 20;

export const historiesKey = "event history";

interface EventQuery {
  readonly tenant: string;
  readonly eventId: string;
  /** Empty for all consumers. */
  readonly consumer: string;
}

interface HistorySearchResult {
  readonly histories: readonly EventHistory[];
  readonly droppedUntil: Timestamp | undefined;
  /** True if the search stopped at pagesMax, before the last consumer. */
  readonly incomplete: boolean;
}

async function load(client: Client<typeof HistoryService>, query: EventQuery, signal: AbortSignal): Promise<HistorySearchResult> {
  const histories: EventHistory[] = [];
  let droppedUntil: Timestamp | undefined;
  let pageToken = "";
  for (let pages = 0; pages < pagesMax; pages++) {
    const page = await client.explainEvent({ ...query, pageToken }, { signal });
    histories.push(...page.histories);
    droppedUntil = page.deliveriesDroppedUntil ?? droppedUntil;
    pageToken = page.nextPageToken;
    if (pageToken === "") break;
  }
  return { histories, droppedUntil, incomplete: pageToken !== "" };
}

export function useHistories(eventId: string, consumer: string): UseQueryResult<HistorySearchResult> {
  const query = { tenant: useAuth().tenant, eventId, consumer };
  const client = createClient(HistoryService, useTransport());
  return useQuery({
    queryKey: [historiesKey, query],
    queryFn: ({ signal }) => load(client, query, signal),
    ...useAutoRefresh(),
  });
}
