import { timestampFromMs, timestampNow, type Timestamp } from "@bufbuild/protobuf/wkt";
import { createClient } from "@connectrpc/connect";
import { useInfiniteQuery, useTransport } from "@connectrpc/connect-query";
import { Badge, Button, Code, Group, Select, Stack, Table, Text, TextInput } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { getRouteApi } from "@tanstack/react-router";
import { Download, Search } from "lucide-react";
import { useMemo, useRef, useState, type ReactNode } from "react";
import { DataTable } from "../components/DataTable";
import { downloadFile } from "../app/download";
import { PagedList, Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode, KeyName, EscapedText } from "../components/formatted-text";
import { longSearchRecords, useListAutoRefresh, useSettings } from "../app/settings";
import { useAutoPaging } from "../app/useAutoPaging";
import { listRow, useFocusOnSlash } from "../app/shortcuts";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type AuditEntry } from "../gen/warifu/v1/admin_pb";
import { formatTimestamp, toMillis, formatRelative } from "../format/time";
import { formatCount, plural } from "../format/numbers-and-bytes";
import { AuditFilter, type Filter } from "./AuditFilter";
import { toCsv, fetchAllEntries, toJson } from "./export";
import { type KeyNames, keyNameOf, useKeyNames } from "./key-names";

const timeRanges = [
  { value: "all", label: "All time" },
  { value: "1", label: "Last 24 hours" },
  { value: "7", label: "Last 7 days" },
  { value: "30", label: "Last 30 days" },
];

function matches(e: AuditEntry, text: string, names: KeyNames): boolean {
  const needle = text.trim().toLowerCase();
  const keys = [e.actor, e.target].map((key) => keyNameOf(names, key));
  return [e.actor, e.action, e.target, e.reason, e.requestId, e.changeId, ...keys].some((f) => f.toLowerCase().includes(needle));
}

function since(days: string): Timestamp | undefined {
  return days === "all" ? undefined : timestampFromMs(Date.now() - Number(days) * 86_400_000);
}

const route = getRouteApi("/audit");
/** A filtered page can be short or empty, so pages load automatically until the list has this many rows. */
const minRows = 50;

export function AuditView(): ReactNode {
  const { tenant } = useAuth();
  const search = route.useSearch();
  const navigate = route.useNavigate();
  const days = timeRanges.find((age) => age.value === search.days)?.value ?? "7";
  // Memoized because a new timestamp on each render would start a new query.
  const from = useMemo(() => since(days), [days]);
  const filter: Filter = { action: search.action ?? "", actor: search.actor ?? "" };
  const setFilter = ({ action, actor }: Filter): void =>
    void navigate({ search: (old) => ({ ...old, action: action || undefined, actor: actor || undefined }) });
  // The search text stays out of the URL, because it may contain part of a reason.
  const [text, setText] = useState("");
  const field = useRef<HTMLInputElement>(null);
  useFocusOnSlash(field);
  const setDays = (d: string | null): void => void navigate({ search: (old) => ({ ...old, days: d ?? undefined }) });
  const query = useInfiniteQuery(
    TenantAdminService.method.listAudit,
    { tenant, ...filter, pageSize: 200, pageToken: "", ...(from === undefined ? {} : { from }) },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  const names = useKeyNames();
  const pages = query.data?.pages ?? [];
  const loaded = pages.flatMap((page) => page.entries);
  const scanned = pages.reduce((sum, page) => sum + page.scanned, 0);
  // "Load more" continues a search that has paused.
  const [scannedMax, setScannedMax] = useState(longSearchRecords);
  const searching = useAutoPaging(query, loaded.length < minRows && scanned < scannedMax);
  const loadMore = (): void => {
    setScannedMax(scanned + longSearchRecords);
    void query.fetchNextPage();
  };
  const entries = loaded.filter((e) => matches(e, text, names));
  const now = toMillis(timestampNow());
  return (
    <Page
      title="Audit log"
      intro="Every change, with its actor and reason, newest first."
      actions={<Export from={from} filter={filter} text={text} names={names} />}
    >
      <AuditFilter filter={filter} names={names} onFilter={setFilter}>
        <Select label="Time range" w={160} data={timeRanges} value={days} allowDeselect={false} onChange={setDays} />
      </AuditFilter>
      <Group justify="space-between" gap="xs">
        <Text size="sm" fw={500} aria-live="polite">
          {text.trim() !== "" && `${formatCount(entries.length)} of `}
          {query.data !== undefined && plural(loaded.length, "entry", "entries")}
          {query.hasNextPage && (scanned > loaded.length ? ` among the newest ${formatCount(scanned)}` : " loaded so far")}
          {searching && ", still searching…"}
        </Text>
        <TextInput
          ref={field}
          size="xs"
          w={280}
          aria-label="Search"
          leftSection={<Search size={14} />}
          placeholder="Search the loaded entries"
          value={text}
          onChange={(event) => setText(event.currentTarget.value)}
        />
      </Group>
      <PagedList
        query={{ ...query, fetchNextPage: loadMore }}
        count={entries.length}
        empty={scanned > 0 ? "No matching entries in this time range" : "No changes in this time range"}
      >
        <DataTable label="Audit log" columns={["Time", "Actor", "Action", "Target", "Reason"]} actions>
          {entries.map((e, i) => (
            <Row key={`${e.requestId} ${e.changeId} ${i}`} entry={e} names={names} now={now} />
          ))}
        </DataTable>
      </PagedList>
    </Page>
  );
}

interface ExportProps {
  readonly from: Timestamp | undefined;
  readonly filter: Filter;
  readonly text: string;
  readonly names: KeyNames;
}

/** Exports the matching entries in the time range, including pages that the list has not loaded. */
function Export({ from, filter, text, names }: ExportProps): ReactNode {
  const { tenant } = useAuth();
  const admin = createClient(TenantAdminService, useTransport());
  const mutation = useMutation({
    mutationFn: async (format: "csv" | "json") => {
      const { entries, more } = await fetchAllEntries(admin, { tenant, ...filter, ...(from === undefined ? {} : { from }) });
      const found = entries.filter((e) => matches(e, text, names));
      const name = `warifu-audit-${new Date().toISOString().slice(0, 10)}${more ? "-newest" : ""}.${format}`;
      if (format === "csv") downloadFile(name, "text/csv", toCsv(found));
      else downloadFile(name, "application/json", toJson(found));
      return { saved: found.length, more };
    },
  });
  return (
    <Stack gap={4} align="flex-end">
      <Group gap="xs">
        {(["csv", "json"] as const).map((format) => (
          <Button
            key={format}
            variant="default"
            leftSection={<Download size={15} />}
            loading={mutation.isPending}
            onClick={() => mutation.mutate(format)}
          >
            Export {format.toUpperCase()}
          </Button>
        ))}
      </Group>
      {mutation.data !== undefined && (
        <Text size="xs" aria-live="polite">
          {plural(mutation.data.saved, "entry", "entries")} exported.
          {mutation.data.more && " The export reached its limit, so older entries were left out. Use warifu audit list for more."}
        </Text>
      )}
      {mutation.error !== null && <ErrorAlert error={mutation.error} />}
    </Stack>
  );
}

interface RowProps {
  readonly entry: AuditEntry;
  readonly names: KeyNames;
  readonly now: number;
}

function Row({ entry: e, names, now }: RowProps): ReactNode {
  const { zone } = useSettings();
  const [expanded, setExpanded] = useState(false);
  const hasDetails = e.before !== "" || e.after !== "" || e.requestId !== "";
  return (
    <>
      <Table.Tr {...listRow}>
        <Table.Td data-label="Time">
          <div style={{ whiteSpace: "nowrap" }}>
            {formatRelative(e.at, now)}
            <Text size="xs" c="dimmed">
              {formatTimestamp(e.at, zone)}
            </Text>
          </div>
        </Table.Td>
        <Table.Td data-label="Actor" miw={180}>
          <KeyName name={keyNameOf(names, e.actor)} id={e.actor} />
        </Table.Td>
        <Table.Td data-label="Action">
          <Badge variant="default">{e.action}</Badge>
        </Table.Td>
        <Table.Td data-label="Target" miw={160}>
          <KeyName name={e.action.startsWith("key.") ? keyNameOf(names, e.target) : ""} id={e.target} />
        </Table.Td>
        <Table.Td data-label="Reason">
          <EscapedText text={e.reason} />
        </Table.Td>
        <Table.Td ta="right">
          {hasDetails && (
            <Button size="compact-sm" variant="subtle" onClick={() => setExpanded(!expanded)} aria-expanded={expanded}>
              Details
            </Button>
          )}
        </Table.Td>
      </Table.Tr>
      {expanded && (
        <Table.Tr>
          <Table.Td colSpan={6}>
            <Stack gap="xs">
              {e.before !== "" && <Detail name="Before" text={e.before} />}
              {e.after !== "" && <Detail name="After" text={e.after} />}
              <Detail name="Request ID" text={e.requestId} />
            </Stack>
          </Table.Td>
        </Table.Tr>
      )}
    </>
  );
}

function Detail({ name, text }: { readonly name: string; readonly text: string }): ReactNode {
  return (
    <div>
      <Text size="xs" c="dimmed">
        {name}
      </Text>
      <Code block style={{ whiteSpace: "pre-wrap" }}>
        <EscapedCode text={text} />
      </Code>
    </div>
  );
}
