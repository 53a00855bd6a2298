import { Button, Code, CopyButton, Group, Stack, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { apiUrl } from "../app/server-config";
import { useAuth } from "../app/auth-context";
import { lookupSnippets } from "./lookup-snippets";

/** Shows copyable snippets that look up this claim. They never contain the API key. */
export function CopyAs({ consumer, eventId }: { readonly consumer: string; readonly eventId: string }): ReactNode {
  const { tenant } = useAuth();
  const snippets = lookupSnippets(apiUrl, consumer, eventId, tenant);
  const rows: readonly (readonly [string, string])[] = [
    ["Command line", snippets.cli],
    ["curl", snippets.curl],
    ["Go", snippets.go],
    ["TypeScript", snippets.typescript],
  ];
  return (
    <Stack>
      {rows.map(([name, text]) => (
        <div key={name}>
          <Group justify="space-between" mb={4}>
            <Text size="sm" fw={600}>
              {name}
            </Text>
            <CopyButton value={text}>
              {({ copied, copy }) => (
                <Button size="compact-xs" variant="default" onClick={copy} aria-label={`Copy as ${name}`}>
                  {copied ? "Copied" : "Copy"}
                </Button>
              )}
            </CopyButton>
          </Group>
          <Code block>{text}</Code>
        </div>
      ))}
    </Stack>
  );
}
