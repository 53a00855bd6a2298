import { useQuery } from "@connectrpc/connect-query";
import { type ReactNode } from "react";
import { useAutoRefresh } from "../app/settings";
import { Page } from "../components/Page";
import { OverviewService } from "../gen/warifu/v1/overview_pb";
import { MonthlyUsage } from "../usage/MonthlyUsage";
import { TenantUsagePanel } from "./TenantUsagePanel";

const rowsShown = 50;

export function AllUsage(): ReactNode {
  const query = useQuery(OverviewService.method.getOverview, {}, useAutoRefresh());
  return (
    <Page title="Usage" intro="Storage and quota use across all tenants. Select a tenant to see its consumers and rates.">
      <TenantUsagePanel query={query} limit={rowsShown} />
      <MonthlyUsage />
    </Page>
  );
}

export function AllInDoubt(): ReactNode {
  const query = useQuery(OverviewService.method.getOverview, {}, useAutoRefresh());
  return (
    <Page title="In doubt" intro="Select a tenant to resolve its claims. A tenant’s first claim in doubt can take a few minutes to appear.">
      <TenantUsagePanel query={query} limit={rowsShown} inDoubtOnly />
    </Page>
  );
}
