import { useQuery } from "@connectrpc/connect-query";
import { keepPreviousData } from "@tanstack/react-query";
import { Alert, Badge, Button, Code, FileInput, Group, List, SegmentedControl, SimpleGrid, Slider, Stack, Text } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
import { useState, type ReactNode } from "react";
import { Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { OverviewService } from "../gen/warifu/v1/overview_pb";
import { type PlanCapacityResponse, type PlanSection, PlanService } from "../gen/warifu/v1/plan_pb";
import { type Column, PanelTable } from "../overview/PanelTable";
import { KeyValueTable } from "../overview/KeyValueTable";
import classes from "../overview/overview.module.css";
import { Panel } from "../overview/Panel";
import { concurrency, metricsOf } from "../platform/server-metrics";
import { toPlanRequest, basisColor, sliders, defaultWorkload, stores, sliderLabels, type Workload } from "./workload";

export function CapacityView(): ReactNode {
  const { session, tenant } = useAuth();
  return (
    <Page title="Capacity" intro="Estimate the hardware for a workload, with the same model as “warifu plan capacity”.">
      {session.platform && tenant === "" && <Headroom />}
      <Planner />
    </Page>
  );
}

/** How close the responding server is to its concurrency limit. */
function Headroom(): ReactNode {
  const query = useQuery(OverviewService.method.getOverview, {}, useAutoRefresh());
  const load = concurrency(metricsOf(query.data));
  if (query.error !== null) return <ErrorAlert error={query.error} />;
  if (load === undefined) return null;
  return (
    <Alert color={load.bad ? "red" : "green"} title="Current load">
      The server that responded is using {load.text} concurrent request slots.
    </Alert>
  );
}

function Planner(): ReactNode {
  const [workload, setWorkload] = useState<Workload>(defaultWorkload);
  const [measurement, setMeasurement] = useState<Uint8Array<ArrayBuffer>>(new Uint8Array());
  const [request] = useDebouncedValue(toPlanRequest(workload, measurement), 100);
  const plan = useQuery(PlanService.method.planCapacity, request, { placeholderData: keepPreviousData });
  const result = plan.error === null ? plan.data : undefined;
  return (
    <>
      <div className={classes["halves"]}>
        <Panel title="Workload">
          <Stack px="md" pb="lg">
            <SegmentedControl
              size="xs"
              aria-label="Store"
              data={stores.map((s) => s.label)}
              value={sliderLabels.store(workload)}
              onChange={(label) => setWorkload({ ...workload, store: stores.findIndex((s) => s.label === label) })}
            />
            <SimpleGrid cols={{ base: 1, xs: 2 }} spacing="lg">
              {sliders
                .filter((slider) => slider.name !== "spare" || workload.store !== 0)
                .map((slider) => (
                  <LabelledSlider
                    key={slider.name}
                    label={sliderLabels[slider.name](workload)}
                    value={workload[slider.name]}
                    max={slider.max}
                    onChange={(value: number) => setWorkload({ ...workload, [slider.name]: value })}
                  />
                ))}
            </SimpleGrid>
          </Stack>
        </Panel>
        <Panel title="Estimate" query={plan}>
          {result !== undefined && (
            <KeyValueTable label="Estimate" facts={result.summary.map((line) => ({ label: toLabel(line.name), value: line.amount }))} />
          )}
        </Panel>
      </div>
      {result !== undefined && result.warnings.length > 0 && (
        <Alert color="yellow" title="Warnings">
          <Notes notes={result.warnings} />
        </Alert>
      )}
      <Source plan={plan.data} uploaded={measurement.length > 0} onFile={setMeasurement} />
      {result?.sections.map((s) => (
        <Panel key={s.name} title={toLabel(s.name)}>
          <PanelTable label={toLabel(s.name)} columns={columns} rows={s.figures} rowKey={(f) => f.name} empty="No figures." />
        </Panel>
      ))}
    </>
  );
}

interface SourceProps {
  readonly plan: PlanCapacityResponse | undefined;
  readonly uploaded: boolean;
  readonly onFile: (measurement: Uint8Array<ArrayBuffer>) => void;
}

/** Shows which load test the plan is based on, and lets the user upload another. */
function Source({ plan, uploaded, onFile }: SourceProps): ReactNode {
  const [fileError, setFileError] = useState("");
  const doubts = plan?.doubts.filter((doubt) => !plan.warnings.includes(doubt)) ?? [];
  const readFile = (file: File | null): void => {
    setFileError("");
    if (file === null) {
      onFile(new Uint8Array());
      return;
    }
    file.arrayBuffer().then(
      (bytes) => onFile(new Uint8Array(bytes)),
      () => setFileError("This file cannot be read."),
    );
  };
  return (
    <Panel
      title={uploaded ? "Based on your load test" : "Based on the built-in load test"}
      hint={uploaded ? undefined : "It ran on different hardware from yours."}
    >
      <Stack gap="xs" px="md" pb="md">
        {plan !== undefined && <Text size="sm">{plan.measured}</Text>}
        {doubts.length > 0 && <Notes notes={doubts} />}
        <Text size="sm">To plan for your own hardware, run these commands and upload plan.json:</Text>
        <Code block>{`warifu loadtest run calibrate --out calibrate
warifu plan capacity --from calibrate.json --peak 20000 --retention 14d -o json > plan.json`}</Code>
        <Group>
          <FileInput
            placeholder="Upload plan.json"
            accept="application/json,.json"
            clearable
            error={fileError === "" ? undefined : fileError}
            miw={220}
            onChange={readFile}
          />
          {uploaded && (
            <Button variant="default" onClick={() => onFile(new Uint8Array())}>
              Use the built-in test
            </Button>
          )}
        </Group>
      </Stack>
    </Panel>
  );
}

function Notes({ notes }: { readonly notes: readonly string[] }): ReactNode {
  return (
    <List size="sm" pr="md">
      {notes.map((note) => (
        <List.Item key={note}>{note}</List.Item>
      ))}
    </List>
  );
}

/** Turns a name such as "claim_cpu" into a label. */
function toLabel(name: string): string {
  return name
    .replaceAll("_", " ")
    .replace(/\b(cpu|iops|wal)\b/g, (word) => word.toUpperCase())
    .replace(/^./, (c) => c.toUpperCase())
    .replace(/vcpu/i, "vCPU");
}

const columns: readonly Column<PlanSection["figures"][number]>[] = [
  {
    label: "Figure",
    cell: (f) => (
      <>
        {toLabel(f.name)}
        <Text size="xs" c="dimmed" style={{ overflowWrap: "anywhere" }}>
          {f.why}
          {f.source !== "" && ` (${f.source})`}
        </Text>
      </>
    ),
  },
  {
    label: "Value",
    numeric: true,
    cell: (f) => (
      <Group gap="2px 12px" justify="flex-end" w={{ sm: 230 }} ml="auto">
        {f.amount}
        <Badge variant="light" color={basisColor(f.basis)} w={104}>
          {f.basis}
        </Badge>
      </Group>
    ),
  },
];

interface LabelledSliderProps {
  readonly label: string;
  readonly value: number;
  readonly max: number;
  readonly onChange: (value: number) => void;
}

function LabelledSlider({ label, value, max, onChange }: LabelledSliderProps): ReactNode {
  return (
    <div>
      <Text size="sm" mb={4}>
        {label}
      </Text>
      <Slider
        size="sm"
        min={0}
        max={max}
        value={value}
        onChange={onChange}
        label={null}
        thumbLabel={label}
        thumbProps={{ "aria-valuetext": label }}
      />
    </div>
  );
}
