import { type TenantTraffic } from "../gen/warifu/v1/activity_pb";
import { type Tenant, TenantState } from "../gen/warifu/v1/platform_pb";
import { type Totals } from "../overview/traffic";

export interface TenantRow {
  /** Empty in the catch-all row, which totals deleted tenants and any others that the server did not count separately. */
  readonly name: string;
  readonly state: TenantState | undefined;
  readonly totals: Totals;
}

/** The tenants with traffic in their given order, then the idle ones by name. */
export function tenantRows(traffic: readonly TenantTraffic[], tenants: readonly Tenant[]): TenantRow[] {
  // Skip deleted tenants, because a new tenant may have the same name.
  const states = new Map(tenants.filter((t) => t.state !== TenantState.DELETED).map((t) => [t.name, t.state]));
  const busy = new Set(traffic.map((t) => t.tenant));
  const idle = [...states.keys()].filter((name) => !busy.has(name)).sort();
  return [
    ...traffic.map((t) => ({ name: t.tenant, state: states.get(t.tenant), totals: t.totals })),
    ...idle.map((name) => ({ name, state: states.get(name), totals: [] })),
  ];
}
