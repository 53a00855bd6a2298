import { Table } from "@mantine/core";
import { type ReactNode } from "react";
import classes from "./overview.module.css";

export interface Fact {
  readonly label: string;
  readonly value: ReactNode;
}

export function KeyValueTable({ label, facts }: { readonly label: string; readonly facts: readonly Fact[] }): ReactNode {
  return (
    <Table aria-label={label} verticalSpacing={7} className={classes["table"]}>
      <Table.Tbody>
        {facts.map((fact) => (
          <Table.Tr key={fact.label}>
            <Table.Td component="th" scope="row" fw={400} ta="left" c="dimmed" miw={110}>
              {fact.label}
            </Table.Td>
            <Table.Td ta="right" fw={500}>
              {fact.value}
            </Table.Td>
          </Table.Tr>
        ))}
      </Table.Tbody>
    </Table>
  );
}
