import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Badge, Button, Checkbox, Code, Group, SegmentedControl, Table, Text, TextInput } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { useRef, useState, type ReactNode } from "react";
import { DataTable } from "../app/DataTable";
import { Listed, Page } from "../app/Page";
import { Ago, Foreign, Prose } from "../app/Shown";
import { listRow, useFocusOnSlash } from "../app/shortcuts";
import { useLiveList } from "../app/settings";
import { useWho } from "../app/who";
import { FindingState, TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { millis } from "../words/time";
import { Tree } from "../claims/Tree";
import { parse } from "../words/json";
import { type Deed, Update } from "./forms";
import { kindOf } from "./kinds";
import { type FindingsFilter } from "./many";
import { ResolveMany } from "./ResolveMany";

/** Which findings are shown, as the address has it. */
export type Shown = "open" | "resolved" | "all";

const statesOf: Readonly<Record<Shown, readonly FindingState[]>> = {
  open: [FindingState.OPEN, FindingState.ASSIGNED],
  resolved: [FindingState.RESOLVED],
  all: [],
};

const shownLabels: { value: Shown; label: string }[] = [
  { value: "open", label: "Open" },
  { value: "resolved", label: "Resolved" },
  { value: "all", label: "All" },
];

interface FindingsViewProps {
  readonly shown: Shown;
  readonly kind: string;
  readonly consumer: string;
  readonly onShow: (shown: Shown, kind: string, consumer: string) => void;
}

export function FindingsView({ shown, kind, consumer, onShow }: FindingsViewProps): ReactNode {
  const { tenant } = useWho();
  const [open, setOpen] = useState<{ readonly finding: Finding; readonly deed: Deed } | null>(null);
  const [chosen, setChosen] = useState<ReadonlyMap<string, Finding>>(new Map());
  const [many, setMany] = useState<readonly Finding[] | FindingsFilter | null>(null);
  const asked = useInfiniteQuery(
    TenantAdminService.method.listFindings,
    { tenant, states: [...statesOf[shown]], kind, consumer, pageSize: 100, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useLiveList() },
  );
  // What was chosen among other findings, and is out of sight now, is not acted on.
  const list = JSON.stringify([shown, kind, consumer]);
  const [chosenIn, setChosenIn] = useState(list);
  if (chosenIn !== list) {
    setChosenIn(list);
    setChosen(new Map());
  }
  const findings = asked.data?.pages.flatMap((page) => page.findings) ?? [];
  const now = millis(timestampNow());
  const close = (): void => {
    setOpen(null);
    setMany(null);
    void asked.refetch();
  };
  // What was resolved is chosen no more; what was only looked at still is.
  const gone = (ids: readonly string[]): void => setChosen(new Map([...chosen].filter(([id]) => !ids.includes(id))));
  return (
    <Page
      title="Findings"
      intro="Issues that need an operator, such as events that ran twice, conflicting results and late redeliveries."
    >
      <Group gap="xs">
        <SegmentedControl
          aria-label="Status"
          data={shownLabels}
          value={shown}
          onChange={(s) => onShow(s, kind, consumer)}
        />
        <OfConsumer key={consumer} consumer={consumer} onConsumer={(c) => onShow(shown, kind, c)} />
        {kind !== "" && (
          <Button variant="default" onClick={() => onShow(shown, "", consumer)}>
            Kind:&nbsp;<Prose text={kindOf(kind).label} />&nbsp;×
          </Button>
        )}
        {chosen.size > 0 && <Button onClick={() => setMany([...chosen.values()])}>Resolve {chosen.size} selected…</Button>}
        {chosen.size === 0 && shown === "open" && findings.length > 0 && (
          <Button variant="default" onClick={() => setMany({ tenant, kind, consumer })}>
            Resolve all that match…
          </Button>
        )}
      </Group>
      <Listed asked={asked} count={findings.length} empty={shown === "open" ? "No open findings" : "No findings"}>
        <DataTable label="Findings" columns={["Finding", "Consumer", "Created", "Status"]} actions>
          {findings.map((f) => (
            <Row
              key={f.id}
              finding={f}
              now={now}
              chosen={chosen.has(f.id)}
              onChoose={(on) => setChosen(toggled(chosen, f, on))}
              onDeed={(deed) => setOpen({ finding: f, deed })}
              onKind={() => onShow(shown, f.kind, consumer)}
            />
          ))}
        </DataTable>
      </Listed>
      {open !== null && <Update finding={open.finding} deed={open.deed} close={close} done={() => gone([open.finding.id])} />}
      {many !== null && <ResolveMany of={many} close={close} done={gone} />}
    </Page>
  );
}

interface OfConsumerProps {
  readonly consumer: string;
  readonly onConsumer: (consumer: string) => void;
}

function OfConsumer({ consumer, onConsumer }: OfConsumerProps): ReactNode {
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

function toggled(chosen: ReadonlyMap<string, Finding>, f: Finding, on: boolean): ReadonlyMap<string, Finding> {
  const next = new Map(chosen);
  if (on) next.set(f.id, f);
  else next.delete(f.id);
  return next;
}

interface RowProps {
  readonly finding: Finding;
  readonly now: number;
  readonly chosen: boolean;
  readonly onChoose: (on: boolean) => void;
  readonly onDeed: (deed: Deed) => void;
  readonly onKind: () => void;
}

function Row({ finding: f, now, chosen, onChoose, onDeed, onKind }: RowProps): ReactNode {
  const [more, setMore] = useState(false);
  const { label, what, color } = kindOf(f.kind);
  const details = parse(f.details);
  const resolved = f.state === FindingState.RESOLVED;
  return (
    <Table.Tr {...listRow}>
      <Table.Td>
        <Group gap="xs" mb={4}>
          {!resolved && (
            <Checkbox
              aria-label={`Select ${label} finding for ${f.consumer}`}
              checked={chosen}
              onChange={(event) => onChoose(event.currentTarget.checked)}
            />
          )}
          <Badge color={color} variant="light" component="button" onClick={onKind} style={{ cursor: "pointer" }}>
            {label}
          </Badge>
          {f.details !== "" && (
            <Button size="compact-xs" variant="subtle" onClick={() => setMore(!more)} aria-expanded={more}>
              Details
            </Button>
          )}
        </Group>
        <Text size="sm">{what}</Text>
        {more && (details === undefined ? <Code block>{f.details}</Code> : <Tree json={details} />)}
      </Table.Td>
      <Table.Td data-label="Consumer" miw={140}>
        <div>
          <Prose text={f.consumer} />
          {f.eventId !== "" && (
            <Text size="xs">
              <Link to="/events" search={{ id: f.eventId, consumer: f.consumer }}>
                <Foreign text={f.eventId} />
              </Link>
            </Text>
          )}
        </div>
      </Table.Td>
      <Table.Td data-label="Created">
        <Ago at={f.createdAt} now={now} />
      </Table.Td>
      <Table.Td data-label="Status">
        {resolved ? "Resolved" : f.assignee === "" ? "Unassigned" : <Prose text={`Assigned to ${f.assignee}`} />}
      </Table.Td>
      <Table.Td>
        <Group gap="xs" wrap="nowrap" justify="flex-end">
          {resolved ? (
            <Button data-first size="xs" variant="default" onClick={() => onDeed("reopen")}>
              Reopen…
            </Button>
          ) : (
            <>
              <Button size="xs" variant="default" onClick={() => onDeed("assign")}>
                Assign…
              </Button>
              <Button data-first size="xs" variant="light" onClick={() => onDeed("resolve")}>
                Resolve…
              </Button>
            </>
          )}
        </Group>
      </Table.Td>
    </Table.Tr>
  );
}
