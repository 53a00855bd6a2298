import { useQuery } from "@connectrpc/connect-query";
import { keepPreviousData } from "@tanstack/react-query";
import { type QueryState } from "../components/Page";
import { useAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { ActivityService, type GetTrafficResponse } from "../gen/warifu/v1/activity_pb";
import { activeSeconds, formatRate, type Range, ranges, summarize, type Totals } from "./traffic";

/** Rates always cover the last five minutes, because an average over a long range would hide the current load. */
const rateSeconds = 300n;

export interface Traffic {
  readonly query: QueryState;
  readonly data: GetTrafficResponse | undefined;
  /** Formats the current rate of the totals that `select` picks from a response. */
  readonly rate: (select: (recent: GetTrafficResponse) => Totals | undefined) => string;
}

/** Loads the traffic of the selected tenant, or of all tenants if a platform admin has selected none. */
export function useTraffic(range: Range, consumer: string): Traffic {
  const { tenant } = useAuth();
  const options = { ...useAutoRefresh(), placeholderData: keepPreviousData };
  const method = ActivityService.method.getTraffic;
  const query = useQuery(method, { tenant, consumer, range: { seconds: BigInt(ranges[range]) } }, options);
  const latest = useQuery(method, { tenant, consumer, range: { seconds: rateSeconds } }, options);
  const recent = latest.isError ? undefined : latest.data;
  const seconds = recent === undefined ? 0 : activeSeconds(recent);
  return {
    query,
    data: query.data,
    rate: (select) => (recent === undefined ? "–" : formatRate(summarize(select(recent) ?? []).claims / seconds)),
  };
}
