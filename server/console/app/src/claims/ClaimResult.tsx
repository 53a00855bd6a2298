import { Alert, Button, Code, Group, ScrollArea, SegmentedControl, Stack, Table, Text } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { EscapedCode } from "../components/formatted-text";
import { useSettings } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { State, type ClaimRecord, type StoredResult } from "../gen/warifu/v1/claim_pb";
import { hexdump, formatBytes, decodeUtf8 } from "../format/numbers-and-bytes";
import { omittedLabel, outcomeLabel } from "../format/claim";
import { parseJson } from "../format/json-parser";
import { JsonTree } from "../components/JsonTree";

type Format = "JSON" | "text" | "hex";

/** Shows the stored result that duplicates receive. */
export function ClaimResult({ record }: { readonly record: ClaimRecord }): ReactNode {
  const { session } = useAuth();
  const { hideResults } = useSettings();
  const [revealed, setRevealed] = useState(false);
  const [wasHidden, setWasHidden] = useState(hideResults);
  if (wasHidden !== hideResults) {
    setWasHidden(hideResults);
    setRevealed(false); // Toggling the hideResults setting undoes "Show result".
  }
  const { result } = record;
  if (record.state !== State.COMPLETED || result === undefined) {
    return <Text c="dimmed">No result: the event is not completed.</Text>;
  }
  const omitted = omittedLabel(result.resultOmitted);
  if (omitted !== undefined) return <Alert color="yellow">No result is available: {omitted}.</Alert>;
  if (session.platform) {
    return <Alert>Platform admin keys cannot read results. Sign in with a tenant key that has the read scope.</Alert>;
  }
  if (hideResults && !revealed) {
    return (
      <Group>
        <Text c="dimmed">Results are hidden ({formatBytes(result.result.length)}).</Text>
        <Button variant="default" size="xs" onClick={() => setRevealed(true)}>
          Show result
        </Button>
      </Group>
    );
  }
  return <ResultViewer result={result} />;
}

function ResultViewer({ result }: { readonly result: StoredResult }): ReactNode {
  const text = decodeUtf8(result.result);
  const tree = text === undefined ? undefined : parseJson(text);
  const formats: Format[] = tree !== undefined ? ["JSON", "text", "hex"] : text !== undefined ? ["text", "hex"] : ["hex"];
  const [selected, setSelected] = useState<Format | undefined>();
  const format = selected !== undefined && formats.includes(selected) ? selected : (formats[0] ?? "hex");
  const metadata = Object.entries(result.metadata);
  return (
    <Stack>
      <Group justify="space-between">
        <Text size="sm">
          {outcomeLabel(result.outcome)}, {formatBytes(result.result.length)}
          {result.contentType !== "" && <>, {<EscapedCode text={result.contentType} />}</>}
        </Text>
        <SegmentedControl size="xs" data={formats} value={format} onChange={setSelected} aria-label="Result format" />
      </Group>
      <ScrollArea.Autosize mah={420}>
        {result.result.length === 0 ? (
          <Text c="dimmed">The result is empty.</Text>
        ) : format === "JSON" && tree !== undefined ? (
          <JsonTree json={tree} />
        ) : format === "text" && text !== undefined ? (
          <Code block style={{ whiteSpace: "pre-wrap" }}>
            <EscapedCode text={text.slice(0, textMax)} multiline />
            {text.length > textMax && `\n… ${text.length - textMax} more characters`}
          </Code>
        ) : (
          <Code block>{hexdump(result.result)}</Code>
        )}
      </ScrollArea.Autosize>
      {metadata.length > 0 && (
        <Table>
          <Table.Tbody>
            {metadata.map(([name, value]) => (
              <Table.Tr key={name}>
                <Table.Th>
                  <EscapedCode text={name} />
                </Table.Th>
                <Table.Td>
                  <EscapedCode text={value} />
                </Table.Td>
              </Table.Tr>
            ))}
          </Table.Tbody>
        </Table>
      )}
    </Stack>
  );
}

// Longer text is truncated to keep the page responsive.
const textMax = 20_000;
