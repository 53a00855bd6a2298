import { Code, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { formatAge, formatTimestamp, toMillis, formatRelative } from "../format/time";
import { type Timestamp } from "@bufbuild/protobuf/wkt";
import { splitInvisible } from "../format/invisible-characters";
import { useSettings } from "../app/settings";

/**
 * Shows untrusted text, such as an event ID, in monospace. Invisible characters appear as code points, except for
 * newlines and tabs if `multiline` is set.
 */
export function EscapedCode({ text, multiline = false }: { readonly text: string; readonly multiline?: boolean }): ReactNode {
  return (
    <bdi style={{ fontFamily: "var(--mantine-font-family-monospace)", fontSize: "0.93em", overflowWrap: "anywhere" }}>
      {markInvisible(text, multiline ? "\n\t" : "")}
    </bdi>
  );
}

/** Like EscapedCode, but in the surrounding font. Use it for names and sentences. */
export function EscapedText({ text }: { readonly text: string }): ReactNode {
  return <bdi style={{ overflowWrap: "anywhere" }}>{markInvisible(text, "")}</bdi>;
}

function markInvisible(text: string, keep: string): ReactNode {
  return splitInvisible(text, keep).map((part, i) =>
    part.hidden ? (
      <Code key={i} color="var(--mantine-color-yellow-light)" title="Invisible character">
        {part.text}
      </Code>
    ) : (
      part.text
    ),
  );
}

/** An exact timestamp, followed by the relative time in parentheses. */
export function DateTime({ at, now }: { readonly at: Timestamp | undefined; readonly now: number }): ReactNode {
  const { zone } = useSettings();
  if (at === undefined) return <Text span>–</Text>;
  return (
    <Text span size="sm">
      {formatTimestamp(at, zone)}{" "}
      <Text span size="sm" c="dimmed" style={{ whiteSpace: "nowrap" }}>
        ({formatRelative(at, now)})
      </Text>
    </Text>
  );
}

/** The age of a past event for table cells, with the exact time as its tooltip. */
export function TimeAgo({ at, now }: { readonly at: Timestamp | undefined; readonly now: number }): ReactNode {
  const { zone } = useSettings();
  if (at === undefined) return "–";
  return (
    <time dateTime={new Date(toMillis(at)).toISOString()} title={formatTimestamp(at, zone)} style={{ whiteSpace: "nowrap" }}>
      {formatAge(now - toMillis(at))}
    </time>
  );
}

/** Shows an API key's name above its ID, or only the ID if the key has no name. */
export function KeyName({ name, id }: { readonly name: string; readonly id: string }): ReactNode {
  if (name === "") return <EscapedCode text={id} />;
  return (
    <div>
      <EscapedText text={name} />
      <Text size="xs" c="dimmed">
        <EscapedCode text={id} />
      </Text>
    </div>
  );
}
