import { useMutation } from "@connectrpc/connect-query";
import { Alert, Button, Group, Select, SimpleGrid, Stack, Switch, Table, Text, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { ErrorAlert } from "../components/ErrorAlert";
import { KafkaOffsetReset, PlanService, type PlanWindowResponse } from "../gen/warifu/v1/plan_pb";
import { formatDuration } from "../format/time";
import { toWindowRequest, offsetResets, settings, type Upstream, invalidSettings, type FormValues } from "./upstream-settings";

const upstreams: readonly { readonly value: Upstream; readonly label: string }[] = [
  { value: "sqs", label: "Amazon SQS" },
  { value: "rabbitmq", label: "RabbitMQ" },
  { value: "kafka", label: "Kafka" },
  { value: "nats", label: "NATS JetStream" },
  { value: "webhook", label: "Webhooks over HTTP" },
];

/** Calculates the redelivery window and retention from the settings of a broker or webhook sender. */
export function WindowCalculator(): ReactNode {
  const [upstream, setUpstream] = useState<Upstream>("sqs");
  const [values, setValues] = useState<FormValues>({});
  const [reset, setReset] = useState(KafkaOffsetReset.EARLIEST);
  const plan = useMutation(PlanService.method.planWindow);
  const invalid = invalidSettings(settings[upstream], values);
  const set = (name: string, text: string): void => setValues({ ...values, [name]: text });
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        plan.mutate(toWindowRequest(upstream, values, reset));
      }}
    >
      <Stack>
        <Select
          label="Event source"
          allowDeselect={false}
          data={upstreams}
          value={upstream}
          onChange={(selected) => {
            setUpstream(upstreams.find((u) => u.value === selected)?.value ?? upstream);
            setValues({});
            plan.reset();
          }}
        />
        <SimpleGrid cols={{ base: 1, sm: 2 }}>
          {settings[upstream].map((s) =>
            s.kind === "flag" ? (
              <Switch
                key={s.name}
                mt="xl"
                label={s.label}
                checked={values[s.name] === "yes"}
                onChange={(event) => set(s.name, event.currentTarget.checked ? "yes" : "")}
              />
            ) : (
              <TextInput
                key={s.name}
                label={s.label}
                placeholder={s.placeholder}
                error={invalid.includes(s.name) && (s.kind === "number" ? "Enter a number" : "Enter a duration, such as 36h")}
                value={values[s.name] ?? ""}
                onChange={(event) => set(s.name, event.currentTarget.value)}
              />
            ),
          )}
          {upstream === "kafka" && (
            <Select
              label="auto.offset.reset"
              allowDeselect={false}
              data={offsetResets.map(([value, label]) => ({ value: String(value), label }))}
              value={String(reset)}
              onChange={(selected) => setReset(offsetResets.find(([value]) => String(value) === selected)?.[0] ?? reset)}
            />
          )}
        </SimpleGrid>
        <Group justify="flex-end">
          <Button type="submit" loading={plan.isPending} disabled={invalid.length > 0}>
            Calculate
          </Button>
        </Group>
        {plan.error !== null && <ErrorAlert error={plan.error} />}
        {plan.data !== undefined && <Recommendation plan={plan.data} />}
      </Stack>
    </form>
  );
}

function Recommendation({ plan }: { readonly plan: PlanWindowResponse }): ReactNode {
  return (
    <>
      <Alert title={`Recommended: window ${formatDuration(plan.window)}, retention ${formatDuration(plan.retention)}`}>
        <Text size="sm">{plan.retentionWhy}</Text>
        {plan.warnings.map((w) => (
          <Text size="sm" key={w}>
            {w}
          </Text>
        ))}
      </Alert>
      <Table>
        <Table.Tbody>
          {plan.terms.map((t) => (
            <Table.Tr key={t.name}>
              <Table.Th>{t.name}</Table.Th>
              <Table.Td>
                {formatDuration(t.value)}
                {!t.counted && " (not counted)"}
              </Table.Td>
              <Table.Td>
                <Text size="sm">{t.why}</Text>
                {t.source !== "" && (
                  <Text size="xs" c="dimmed">
                    {t.source}
                  </Text>
                )}
              </Table.Td>
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
    </>
  );
}
