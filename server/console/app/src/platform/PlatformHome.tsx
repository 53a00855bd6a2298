import { useQuery } from "@connectrpc/connect-query";
import { Loader, Stack } from "@mantine/core";
import { type ReactNode } from "react";
import { Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAutoRefresh } from "../app/settings";
import { OverviewService } from "../gen/warifu/v1/overview_pb";
import classes from "../overview/overview.module.css";
import { type Range } from "../overview/traffic";
import { useTraffic } from "../overview/useTraffic";
import { DecisionChart, RangePicker, Tiles } from "../overview/traffic-widgets";
import { MonthlyUsage } from "../usage/MonthlyUsage";
import { Latency, ServerHealth, StoreHealth } from "./health-panels";
import { ServersPanel } from "./ServersPanel";
import { SweepsPanel } from "./SweepsPanel";
import { TenantsPanel } from "./TenantsPanel";

/** The overview for a platform admin key that has selected no tenant. */
export function PlatformHome({ range }: { readonly range: Range }): ReactNode {
  const traffic = useTraffic(range, "");
  const server = useQuery(OverviewService.method.getOverview, {}, useAutoRefresh());
  const failed = [traffic.query, server].find((query) => query.error !== null);
  return (
    <Page title="Overview" intro="Traffic and health across all tenants." actions={<RangePicker range={range} />}>
      {failed !== undefined && <ErrorAlert error={failed.error} onRetry={() => void failed.refetch()} />}
      {traffic.query.isPending && <Loader aria-label="Loading" />}
      {traffic.data !== undefined && (
        <>
          <Tiles traffic={traffic} currentCounts={server.data?.standing} linked={false} />
          <div className={classes["split"]}>
            <DecisionChart traffic={traffic.data} />
            {server.data !== undefined && <Latency overview={server.data} />}
          </div>
        </>
      )}
      <div className={classes["split"]}>
        <Stack>
          <TenantsPanel traffic={traffic} />
          <ServersPanel />
          <MonthlyUsage />
          <SweepsPanel />
        </Stack>
        <Stack>
          <StoreHealth />
          {server.data !== undefined && <ServerHealth overview={server.data} />}
        </Stack>
      </div>
    </Page>
  );
}
