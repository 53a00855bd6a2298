import { Table } from "@mantine/core";
import { type ReactNode } from "react";
import { EscapedText } from "../components/formatted-text";
import { RowAction } from "../gen/warifu/v1/claim_file_pb";
import { type Report } from "./claim-file";

const resultCharsMax = 80;

function shortened(result: string): string {
  const chars = Array.from(result);
  return chars.length > resultCharsMax ? `${chars.slice(0, resultCharsMax).join("")}…` : result;
}

/** Shows how the server has read some rows, so that a wrong encoding is seen before it is stored. */
export function SampleRows({ report }: { readonly report: Report }): ReactNode {
  if (report.samples.length === 0) return null;
  return (
    <Table captionSide="top" layout="fixed" verticalSpacing={4} style={{ overflowWrap: "anywhere" }}>
      <Table.Caption c="inherit">Sample rows, read as {report.encoding}</Table.Caption>
      <Table.Thead>
        <Table.Tr>
          <Table.Th w={90}>Line</Table.Th>
          <Table.Th w={100}>Action</Table.Th>
          <Table.Th>Event ID</Table.Th>
          <Table.Th>Result</Table.Th>
        </Table.Tr>
      </Table.Thead>
      <Table.Tbody>
        {report.samples.map((row) => (
          <Table.Tr key={row.line}>
            <Table.Td>{row.line}</Table.Td>
            <Table.Td>
              <EscapedText text={RowAction[row.action].toLowerCase() + (row.step === "" ? "" : ` step ${row.step}`)} />
            </Table.Td>
            <Table.Td>
              <EscapedText text={row.eventId} />
            </Table.Td>
            <Table.Td>
              <EscapedText text={shortened(row.result)} />
            </Table.Td>
          </Table.Tr>
        ))}
      </Table.Tbody>
    </Table>
  );
}
