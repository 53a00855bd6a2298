import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Badge, Button, Checkbox, Code, Group, SegmentedControl, Table, Text, TextInput } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { useRef, useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { DataTable } from "../components/DataTable";
import { PagedList, Page } from "../components/Page";
import { TenantLink } from "../components/TenantLink";
import { TimeAgo, EscapedCode, EscapedText } from "../components/formatted-text";
import { listRow, useFocusOnSlash } from "../app/shortcuts";
import { useListAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { FindingState, TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { toMillis } from "../format/time";
import { JsonTree } from "../components/JsonTree";
import { parseJson } from "../format/json-parser";
import { type FindingAction, UpdateFinding } from "./UpdateFinding";
import { followsClaims } from "./in-doubt";
import { InDoubtSummary } from "./InDoubtSummary";
import { kindOf } from "./kinds";
import { type FindingsFilter } from "./bulk-requests";
import { BulkResolveDialog } from "./BulkResolveDialog";

/** The values of the `show` URL parameter. */
export type StatusFilter = "open" | "resolved" | "all";

const statesOf: Readonly<Record<StatusFilter, readonly FindingState[]>> = {
  open: [FindingState.OPEN, FindingState.ASSIGNED],
  resolved: [FindingState.RESOLVED],
  all: [],
};

const statusLabels: { value: StatusFilter; label: string }[] = [
  { value: "open", label: "Open" },
  { value: "resolved", label: "Resolved" },
  { value: "all", label: "All" },
];

interface FindingsViewProps {
  readonly status: StatusFilter;
  readonly kind: string;
  readonly consumer: string;
  readonly onFilter: (status: StatusFilter, kind: string, consumer: string) => void;
}

export function FindingsView({ status, kind, consumer, onFilter }: FindingsViewProps): ReactNode {
  const { session, tenant } = useAuth();
  const allTenants = session.platform && tenant === "";
  const [open, setOpen] = useState<{ readonly finding: Finding; readonly action: FindingAction } | null>(null);
  const [selected, setSelected] = useState<ReadonlyMap<string, Finding>>(new Map());
  const [bulkTarget, setBulkTarget] = useState<readonly Finding[] | FindingsFilter | null>(null);
  const query = useInfiniteQuery(
    TenantAdminService.method.listFindings,
    { tenant, states: [...statesOf[status]], kind, consumer, pageSize: 100, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  // Clear the selection when the filter changes, so that bulk actions do not affect hidden findings.
  const listKey = JSON.stringify([tenant, status, kind, consumer]);
  const [selectionKey, setSelectionKey] = useState(listKey);
  if (selectionKey !== listKey) {
    setSelectionKey(listKey);
    setSelected(new Map());
  }
  const findings = query.data?.pages.flatMap((page) => page.findings) ?? [];
  const now = toMillis(timestampNow());
  const close = (): void => {
    setOpen(null);
    setBulkTarget(null);
    void query.refetch();
  };
  // Called only after an update, so that cancelling a dialog keeps the selection.
  const deselect = (ids: readonly string[]): void => setSelected(new Map([...selected].filter(([id]) => !ids.includes(id))));
  return (
    <Page
      title="Findings"
      intro="Issues that need an operator, such as events that ran twice, conflicting results and late redeliveries."
    >
      <Group gap="xs">
        <SegmentedControl aria-label="Status" data={statusLabels} value={status} onChange={(s) => onFilter(s, kind, consumer)} />
        <ConsumerFilter key={consumer} consumer={consumer} onConsumer={(c) => onFilter(status, kind, c)} />
        {kind !== "" && (
          <Button variant="default" onClick={() => onFilter(status, "", consumer)}>
            Kind:&nbsp;
            <EscapedText text={kindOf(kind).label} />
            &nbsp;×
          </Button>
        )}
        {selected.size > 0 && (
          <Button onClick={() => setBulkTarget([...selected.values()])}>Resolve {selected.size} selected…</Button>
        )}
        {selected.size === 0 && status === "open" && findings.some((f) => !followsClaims(f)) && (
          <Button variant="default" onClick={() => setBulkTarget({ tenant, kind, consumer })}>
            {allTenants ? "Resolve all that match, in every tenant…" : "Resolve all that match…"}
          </Button>
        )}
      </Group>
      <PagedList query={query} count={findings.length} empty={status === "open" ? "No open findings" : "No findings"}>
        <DataTable label="Findings" columns={["Finding", ...(allTenants ? ["Tenant"] : []), "Consumer", "Created", "Status"]} actions>
          {findings.map((f) => (
            <Row
              key={f.id}
              finding={f}
              now={now}
              showTenant={allTenants}
              selected={selected.has(f.id)}
              onSelect={(on) => setSelected(toggled(selected, f, on))}
              onAction={(action) => setOpen({ finding: f, action })}
              onKind={() => onFilter(status, f.kind, consumer)}
            />
          ))}
        </DataTable>
      </PagedList>
      {open !== null && (
        <UpdateFinding finding={open.finding} action={open.action} close={close} done={() => deselect([open.finding.id])} />
      )}
      {bulkTarget !== null && <BulkResolveDialog target={bulkTarget} close={close} done={deselect} />}
    </Page>
  );
}

interface ConsumerFilterProps {
  readonly consumer: string;
  readonly onConsumer: (consumer: string) => void;
}

function ConsumerFilter({ consumer, onConsumer }: ConsumerFilterProps): ReactNode {
  const [typed, setTyped] = useState(consumer);
  const field = useRef<HTMLInputElement>(null);
  useFocusOnSlash(field);
  return (
    <form
      role="search"
      onSubmit={(event) => {
        event.preventDefault();
        onConsumer(typed.trim());
      }}
    >
      <TextInput
        ref={field}
        aria-label="Consumer"
        placeholder="Filter by consumer"
        value={typed}
        onChange={(event) => setTyped(event.currentTarget.value)}
        onBlur={() => typed.trim() !== consumer && onConsumer(typed.trim())}
      />
    </form>
  );
}

function toggled(selected: ReadonlyMap<string, Finding>, f: Finding, on: boolean): ReadonlyMap<string, Finding> {
  const next = new Map(selected);
  if (on) next.set(f.id, f);
  else next.delete(f.id);
  return next;
}

interface RowProps {
  readonly finding: Finding;
  readonly now: number;
  readonly showTenant: boolean;
  readonly selected: boolean;
  readonly onSelect: (on: boolean) => void;
  readonly onAction: (action: FindingAction) => void;
  readonly onKind: () => void;
}

function Row({ finding: f, now, showTenant, selected, onSelect, onAction, onKind }: RowProps): ReactNode {
  const [expanded, setExpanded] = useState(false);
  const { label, description, color } = kindOf(f.kind);
  const details = parseJson(f.details);
  const resolved = f.state === FindingState.RESOLVED;
  return (
    <Table.Tr {...listRow}>
      <Table.Td>
        <Group gap="xs" mb={4}>
          {!resolved && !followsClaims(f) && (
            <Checkbox
              aria-label={`Select ${label} finding for ${f.consumer}`}
              checked={selected}
              onChange={(event) => onSelect(event.currentTarget.checked)}
            />
          )}
          <Badge color={color} variant="light" component="button" onClick={onKind} style={{ cursor: "pointer" }}>
            {label}
          </Badge>
          {f.details !== "" && (
            <Button size="compact-xs" variant="subtle" onClick={() => setExpanded(!expanded)} aria-expanded={expanded}>
              Details
            </Button>
          )}
        </Group>
        {followsClaims(f) ? <InDoubtSummary finding={f} now={now} /> : <Text size="sm">{description}</Text>}
        {expanded && (details === undefined ? <Code block>{f.details}</Code> : <JsonTree json={details} />)}
      </Table.Td>
      {showTenant && (
        <Table.Td data-label="Tenant" miw={120}>
          {f.tenant === "" ? "–" : <TenantLink tenant={f.tenant} to="/findings" />}
        </Table.Td>
      )}
      <Table.Td data-label="Consumer" miw={140}>
        <div>
          <EscapedText text={f.consumer} />
          {f.eventId !== "" && (
            <Text size="xs">
              <Link to="/events" search={{ id: f.eventId, consumer: f.consumer, ...(showTenant ? { tenant: f.tenant } : {}) }}>
                <EscapedCode text={f.eventId} />
              </Link>
            </Text>
          )}
        </div>
      </Table.Td>
      <Table.Td data-label="Created">
        <TimeAgo at={f.createdAt} now={now} />
      </Table.Td>
      <Table.Td data-label="Status">
        {resolved ? "Resolved" : f.assignee === "" ? "Unassigned" : <EscapedText text={`Assigned to ${f.assignee}`} />}
      </Table.Td>
      <Table.Td>
        <Group gap="xs" wrap="nowrap" justify="flex-end">
          <Actions finding={f} showTenant={showTenant} onAction={onAction} />
        </Group>
      </Table.Td>
    </Table.Tr>
  );
}

function Actions({ finding: f, showTenant, onAction }: Pick<RowProps, "finding" | "showTenant" | "onAction">): ReactNode {
  const { session } = useAuth();
  if (f.state === FindingState.RESOLVED) {
    if (followsClaims(f)) return null;
    return (
      <Button data-first size="xs" variant="default" onClick={() => onAction("reopen")}>
        Reopen…
      </Button>
    );
  }
  const search = { consumer: f.consumer, ...(showTenant ? { tenant: f.tenant } : {}) };
  return (
    <>
      <Button size="xs" variant="default" onClick={() => onAction("assign")}>
        Assign…
      </Button>
      {!followsClaims(f) && (
        <Button data-first size="xs" variant="light" onClick={() => onAction("resolve")}>
          Resolve…
        </Button>
      )}
      {followsClaims(f) && hasScope(session, "read") && (
        <Button data-first size="xs" variant="light" renderRoot={(props) => <Link to="/in-doubt" search={search} {...props} />}>
          View claims
        </Button>
      )}
    </>
  );
}
