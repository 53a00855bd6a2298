import { useQuery } from "@connectrpc/connect-query";
import { Group } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { useAutoRefresh } from "../app/settings";
import { PlatformAdminService, TenantState } from "../gen/warifu/v1/platform_pb";
import { PanelTable } from "../overview/PanelTable";
import { Panel } from "../overview/Panel";
import { summarize } from "../overview/traffic";
import { type Traffic } from "../overview/useTraffic";
import { trafficColumns } from "../overview/traffic-widgets";
import { TenantBadge } from "../tenants/TenantBadge";
import { type TenantRow, tenantRows } from "./tenant-rows";

export function TenantsPanel({ traffic }: { readonly traffic: Traffic }): ReactNode {
  const query = useQuery(PlatformAdminService.method.listTenants, { pageSize: 200 }, useAutoRefresh());
  const rows = tenantRows(traffic.data?.tenants ?? [], query.data?.tenants ?? []);
  const rate = (t: TenantRow): string => traffic.rate((recent) => recent.tenants.find((r) => r.tenant === t.name)?.totals);
  const partial = query.data !== undefined && query.data.nextPageToken !== "";
  return (
    <Panel
      title="Tenants"
      hint={partial ? "Busiest first. Some idle tenants are not listed." : "Busiest first."}
      query={query}
      actions={
        <Link to="/tenants" style={{ fontSize: "var(--mantine-font-size-sm)" }}>
          Manage
        </Link>
      }
    >
      <PanelTable
        label="Tenants"
        columns={[{ label: "Tenant", cell: (t) => <Name tenant={t} /> }, ...(traffic.data === undefined ? [] : trafficColumns(rate))]}
        rows={query.data === undefined && rows.length === 0 ? undefined : rows}
        rowKey={(t) => t.name}
        empty="No tenants yet. Choose Manage to create one."
        limit={10}
        notable={(t) => summarize(t.totals).problems > 0}
      />
    </Panel>
  );
}

function Name({ tenant: { name, state } }: { readonly tenant: TenantRow }): ReactNode {
  if (name === "") return "Other and deleted tenants";
  return (
    <Group gap="2px 8px">
      <Link to="/overview" search={(old) => ({ ...old, tenant: name, consumer: undefined })} style={{ overflowWrap: "anywhere" }}>
        {name}
      </Link>
      {state !== undefined && state !== TenantState.ACTIVE && <TenantBadge state={state} />}
    </Group>
  );
}
