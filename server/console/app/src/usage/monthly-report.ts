import { type Client } from "@connectrpc/connect";
import { csvField } from "../audit/export";
import { type ActivityService, type TenantTraffic } from "../gen/warifu/v1/activity_pb";
import { decisions } from "../overview/traffic";

/** The UTC months up to `now`, newest first. */
export function recentMonths(now: number, length: number): { readonly value: string; readonly label: string }[] {
  const today = new Date(now);
  return Array.from({ length }, (_, back) => {
    const first = new Date(Date.UTC(today.getUTCFullYear(), today.getUTCMonth() - back));
    return {
      value: first.toISOString().slice(0, 7),
      label: first.toLocaleString("en", { month: "long", year: "numeric", timeZone: "UTC" }),
    };
  });
}

const maxPages = 1000;

/** Reads every page of a month's usage. It throws rather than return partial data, because the export may feed billing. */
export async function readMonth(client: Client<typeof ActivityService>, month: string): Promise<TenantTraffic[]> {
  const tenants: TenantTraffic[] = [];
  let pageToken = "";
  for (let i = 0; i < maxPages; i++) {
    const page = await client.listMonthlyUsage({ month, pageToken });
    tenants.push(...page.tenants);
    pageToken = page.nextPageToken;
    if (pageToken === "") return tenants;
  }
  throw new Error(`The usage report has more than ${maxPages} pages. Read it with the ListMonthlyUsage API.`);
}

/** One row per tenant, with the total and a column for every decision, so that all months have the same columns. */
export function usageCsv(month: string, tenants: readonly TenantTraffic[]): string {
  const keys = decisions.map((d) => d.key).filter((key) => !key.startsWith("observed_")); // usage does not tell them apart
  const rows = tenants.map(({ tenant, totals, peakStoredBytes, tenantId, deleted }) => [
    month,
    tenant,
    totals.reduce((sum, t) => sum + t.count, 0n),
    ...keys.map((key) => totals.find((t) => t.decision === key)?.count ?? 0n),
    peakStoredBytes,
    tenantId,
    deleted,
  ]);
  const header = ["month", "tenant", "claims", ...keys, "peak_stored_bytes", "tenant_id", "deleted"];
  return [header, ...rows].map((row) => `${row.map((v) => csvField(String(v))).join(",")}\r\n`).join("");
}
