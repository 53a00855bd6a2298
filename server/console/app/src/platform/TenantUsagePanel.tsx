import { Progress, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { type QueryState } from "../components/Page";
import { TenantLink } from "../components/TenantLink";
import { formatBytes, formatCount, plural } from "../format/numbers-and-bytes";
import { type GetOverviewResponse, type TenantUsage } from "../gen/warifu/v1/overview_pb";
import classes from "../overview/overview.module.css";
import { Panel } from "../overview/Panel";
import { type Column, PanelTable } from "../overview/PanelTable";
import { fullestQuota, quotaColor, warningPercent } from "../usage/quotas";

function used(t: TenantUsage, what: string): bigint {
  return t.usage.find((u) => u.what === what)?.used ?? 0n;
}

const hasDoubts = (t: TenantUsage): boolean => used(t, "in_doubt") > 0n;

const columns: readonly Column<TenantUsage>[] = [
  { label: "Fullest quota", cell: (t) => <FullestQuota tenant={t} /> },
  { label: "Retained", numeric: true, secondary: true, cell: (t) => formatCount(used(t, "keys")) },
  { label: "Storage", numeric: true, secondary: true, cell: (t) => formatBytes(used(t, "bytes")) },
  {
    label: "In doubt",
    numeric: true,
    cell: (t) =>
      hasDoubts(t) ? (
        <TenantLink tenant={t.tenant} to="/in-doubt">
          <span className={classes["alarm"]}>{formatCount(used(t, "in_doubt"))}</span>
        </TenantLink>
      ) : (
        "0"
      ),
  },
];

interface TenantUsagePanelProps {
  readonly query: QueryState & { readonly data: GetOverviewResponse | undefined };
  readonly limit: number;
  readonly inDoubtOnly?: boolean;
}

export function TenantUsagePanel({ query, limit, inDoubtOnly = false }: TenantUsagePanelProps): ReactNode {
  const { tenants, tenantsOmitted = 0n, standing } = query.data ?? {};
  const title = inDoubtOnly ? "Tenants with claims in doubt" : "Usage by tenant";
  const omitted = tenantsOmitted > 0n ? ` ${plural(tenantsOmitted, "more tenant is", "more tenants are")} not listed.` : "";
  const totals = standing && `${formatCount(standing.inDoubt)} in doubt and ${formatBytes(standing.storedBytes)} stored in all.`;
  const empty = inDoubtOnly ? "No claims are in doubt." : "No tenants yet.";
  return (
    <Panel title={title} hint={totals === undefined ? undefined : totals + omitted} query={query}>
      <PanelTable
        label={title}
        columns={[{ label: "Tenant", cell: (t) => <TenantLink tenant={t.tenant} to={inDoubtOnly ? "/in-doubt" : "/usage"} /> }, ...columns]}
        rows={inDoubtOnly ? tenants?.filter(hasDoubts) : tenants}
        rowKey={(t) => t.tenant}
        empty={empty}
        limit={limit}
        notable={(t) => hasDoubts(t) || (fullestQuota(t.usage)?.percent ?? 0) >= warningPercent}
      />
    </Panel>
  );
}

function FullestQuota({ tenant }: { readonly tenant: TenantUsage }): ReactNode {
  const quota = fullestQuota(tenant.usage);
  if (quota === undefined || quota.percent === 0) {
    return (
      <Text size="xs" c="dimmed">
        {quota === undefined ? "No limit" : "Under 0.1%"}
      </Text>
    );
  }
  return (
    <>
      <Text size="xs">
        {quota.label} {quota.percent}%
      </Text>
      <Progress size="xs" maw={200} value={quota.percent} color={quotaColor(quota.percent)} aria-label="Quota used" />
    </>
  );
}
