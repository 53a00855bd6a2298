import { Badge, Group } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { EscapedCode } from "../components/formatted-text";
import { type ConsumerTraffic } from "../gen/warifu/v1/activity_pb";
import { PanelTable } from "./PanelTable";
import { Panel } from "./Panel";
import { trafficColumns } from "./traffic-widgets";
import { type Traffic } from "./useTraffic";

const isUndeclared = (c: ConsumerTraffic): boolean => c.consumer !== "" && !c.declared;

export function ConsumersPanel({ traffic }: { readonly traffic: Traffic }): ReactNode {
  const rows = traffic.data?.consumers;
  const undeclared = rows?.some(isUndeclared) === true;
  return (
    <Panel title="Consumers" hint={`Busiest first.${undeclared ? " An undeclared consumer may be a typo in a worker." : ""}`}>
      <PanelTable
        label="Consumers"
        columns={[
          { label: "Consumer", cell: (c) => <Name consumer={c} /> },
          ...trafficColumns((c: ConsumerTraffic) =>
            traffic.rate((recent) => recent.consumers.find((r) => r.consumer === c.consumer)?.totals),
          ),
        ]}
        rows={rows}
        rowKey={(c) => c.consumer}
        empty="No claims in this range."
        limit={10}
        notable={isUndeclared}
      />
    </Panel>
  );
}

function Name({ consumer: c }: { readonly consumer: ConsumerTraffic }): ReactNode {
  if (c.consumer === "") return "Other consumers";
  return (
    <Group gap="2px 8px">
      <Link to="/overview" search={(old) => ({ ...old, consumer: c.consumer })}>
        <EscapedCode text={c.consumer} />
      </Link>
      {isUndeclared(c) && (
        <Badge variant="light" color="orange">
          Undeclared
        </Badge>
      )}
    </Group>
  );
}
