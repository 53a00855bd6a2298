import { createClient } from "@connectrpc/connect";
import { useInfiniteQuery, useTransport } from "@connectrpc/connect-query";
import { Box, Button, Group, NativeSelect } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { Download } from "lucide-react";
import { useState, type ReactNode } from "react";
import { downloadFile } from "../app/download";
import { ErrorAlert } from "../components/ErrorAlert";
import { useListAutoRefresh } from "../app/settings";
import { ActivityService, type TenantTraffic } from "../gen/warifu/v1/activity_pb";
import { type Column, PanelTable } from "../overview/PanelTable";
import { Panel } from "../overview/Panel";
import { summarize } from "../overview/traffic";
import { formatCount } from "../format/numbers-and-bytes";
import { readMonth, recentMonths, usageCsv } from "./monthly-report";

const monthsOffered = 24;

const columns: readonly Column<TenantTraffic>[] = [
  { label: "Tenant", cell: (t) => <span style={{ overflowWrap: "anywhere" }}>{t.tenant || "Other and deleted tenants"}</span> },
  { label: "Claims", numeric: true, cell: (t) => formatCount(summarize(t.totals).claims) },
  { label: "Granted", numeric: true, cell: (t) => formatCount(summarize(t.totals).granted) },
  { label: "Duplicates", numeric: true, secondary: true, cell: (t) => formatCount(summarize(t.totals).duplicates) },
  { label: "Problems", numeric: true, secondary: true, cell: (t) => formatCount(summarize(t.totals).problems) },
];

export function MonthlyUsage(): ReactNode {
  const transport = useTransport();
  const [months] = useState(() => recentMonths(Date.now(), monthsOffered));
  const [month, setMonth] = useState(months[0]?.value ?? "");
  const query = useInfiniteQuery(
    ActivityService.method.listMonthlyUsage,
    { month, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  const download = useMutation({
    mutationFn: async () => {
      const tenants = await readMonth(createClient(ActivityService, transport), month);
      downloadFile(`warifu-usage-${month}.csv`, "text/csv", usageCsv(month, tenants));
    },
  });
  return (
    <Panel
      title="Monthly usage"
      hint="Claims per tenant, by calendar month in UTC."
      query={query}
      actions={
        <Group gap="xs">
          <NativeSelect size="xs" aria-label="Month" data={months} value={month} onChange={(e) => setMonth(e.currentTarget.value)} />
          <Button
            size="xs"
            variant="default"
            leftSection={<Download size={14} aria-hidden />}
            loading={download.isPending}
            onClick={() => download.mutate()}
          >
            Export CSV
          </Button>
        </Group>
      }
    >
      {download.error !== null && (
        <Box px="md" pb="md">
          <ErrorAlert error={download.error} />
        </Box>
      )}
      <PanelTable
        label="Monthly usage"
        columns={columns}
        rows={query.data?.pages.flatMap((page) => page.tenants)}
        rowKey={(t) => t.tenant}
        empty="No tenants yet."
        limit={10}
        onMore={query.hasNextPage ? () => void query.fetchNextPage() : undefined}
      />
    </Panel>
  );
}
