import { Button, Text } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { EscapedCode } from "./formatted-text";
import { type Json } from "../format/json-parser";

// The number of levels expanded initially, and the number of children rendered before a "more" button.
const openDepth = 2;
const childrenMax = 200;

/** A collapsible JSON tree. Numbers keep their original digits. */
export function JsonTree({ json, depth = 0 }: { readonly json: Json; readonly depth?: number }): ReactNode {
  switch (json.kind) {
    case "string":
      return (
        <Text span size="sm" c="green">
          “<EscapedCode text={json.text} />”
        </Text>
      );
    case "number":
    case "literal":
      return (
        <Text span size="sm" c="blue" ff="monospace">
          {json.text}
        </Text>
      );
    case "object":
      return <Node openBracket="{" closeBracket="}" children={json.entries} depth={depth} />;
    case "array":
      return <Node openBracket="[" closeBracket="]" children={json.items.map((item, i) => [String(i), item] as const)} depth={depth} />;
  }
}

interface NodeProps {
  readonly openBracket: string;
  readonly closeBracket: string;
  readonly children: readonly (readonly [string, Json])[];
  readonly depth: number;
}

function Node({ openBracket, closeBracket, children, depth }: NodeProps): ReactNode {
  const [open, setOpen] = useState(depth < openDepth);
  const [shown, setShown] = useState(childrenMax);
  if (children.length === 0) return <Text span>{openBracket + closeBracket}</Text>;
  return (
    <>
      <Button variant="subtle" size="compact-xs" onClick={() => setOpen(!open)} aria-expanded={open}>
        {open ? openBracket : `${openBracket} … ${children.length} ${closeBracket}`}
      </Button>
      {open && (
        <div style={{ paddingLeft: "1.25rem" }}>
          {children.slice(0, shown).map(([name, value], i) => (
            <div key={i}>
              <Text span size="sm" c="dimmed">
                <EscapedCode text={name} />
                {": "}
              </Text>
              <JsonTree json={value} depth={depth + 1} />
            </div>
          ))}
          {children.length > shown && (
            <Button variant="default" size="compact-xs" onClick={() => setShown(shown + childrenMax)}>
              {children.length - shown} more
            </Button>
          )}
        </div>
      )}
      {open && <Text span>{closeBracket}</Text>}
    </>
  );
}
