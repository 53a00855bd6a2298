import { Code, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { ago, instant, millis, relative } from "../words/time";
import { type Timestamp } from "@bufbuild/protobuf/wkt";
import { parts } from "../words/visible";
import { useSettings } from "./settings";

/** Text that somebody else made, such as an event ID: nothing in it stays unseen. With lines, it has some. */
export function Foreign({ text, lines = false }: { readonly text: string; readonly lines?: boolean }): ReactNode {
  return (
    <bdi style={{ fontFamily: "var(--mantine-font-family-monospace)", fontSize: "0.93em", overflowWrap: "anywhere" }}>
      {marked(text, lines ? "\n\t" : "")}
    </bdi>
  );
}

/** Like Foreign, for names and sentences: it keeps the surrounding font. */
export function Prose({ text }: { readonly text: string }): ReactNode {
  return <bdi style={{ overflowWrap: "anywhere" }}>{marked(text, "")}</bdi>;
}

function marked(text: string, keep: string): ReactNode {
  return parts(text, keep).map((part, i) =>
    part.hidden ? (
      <Code key={i} color="var(--mantine-color-yellow-light)" title="Invisible character">
        {part.text}
      </Code>
    ) : (
      part.text
    ),
  );
}

/** A point in time, with how long ago it was behind it. */
export function At({ at, now }: { readonly at: Timestamp | undefined; readonly now: number }): ReactNode {
  const { zone } = useSettings();
  if (at === undefined) return <Text span>–</Text>;
  return (
    <Text span size="sm">
      {instant(at, zone)}{" "}
      <Text span size="sm" c="dimmed" style={{ whiteSpace: "nowrap" }}>
        ({relative(at, now)})
      </Text>
    </Text>
  );
}

/** The age of a past event for table cells, with the exact time as its tooltip. */
export function Ago({ at, now }: { readonly at: Timestamp | undefined; readonly now: number }): ReactNode {
  const { zone } = useSettings();
  if (at === undefined) return "–";
  return (
    <time dateTime={new Date(millis(at)).toISOString()} title={instant(at, zone)} style={{ whiteSpace: "nowrap" }}>
      {ago(now - millis(at))}
    </time>
  );
}

/** An API key's name above its ID, or the ID alone if it has no name. */
export function Named({ name, id }: { readonly name: string; readonly id: string }): ReactNode {
  if (name === "") return <Foreign text={id} />;
  return (
    <div>
      <Prose text={name} />
      <Text size="xs" c="dimmed">
        <Foreign text={id} />
      </Text>
    </div>
  );
}
