import { type Timestamp } from "@bufbuild/protobuf/wkt";
import { Alert, Badge, Group, Stack, Text, ThemeIcon } from "@mantine/core";
import { Ban, Check, Circle, Copy, Eye, Info, type LucideIcon, Play, TimerOff, Undo2, UserRound } from "lucide-react";
import { type ReactNode } from "react";
import { useSettings } from "../app/settings";
import { EscapedCode, KeyName, EscapedText } from "../components/formatted-text";
import { type ClaimRecord, Decision } from "../gen/warifu/v1/claim_pb";
import { AttemptStatus, type Caller, type EventHistory, type HistoryEntry } from "../gen/warifu/v1/history_pb";
import { descriptionFields } from "../format/claim";
import { formatTimestamp, toMillis, formatRelative, formatMillis } from "../format/time";
import { stepOf } from "./timeline-steps";
import classes from "./Timeline.module.css";

/** One consumer's history of an event: the server's summary and a timeline, oldest first. */
export function History({ history, now }: { readonly history: EventHistory; readonly now: number }): ReactNode {
  const { zone } = useSettings();
  return (
    <Stack>
      <Text size="sm">
        <EscapedText text={history.summary} />
      </Text>
      {history.partial && (
        <Notice title="Partial history">
          A server version that keeps no history wrote this record. Earlier attempts, callers and operator actions are unknown.
        </Notice>
      )}
      {history.truncated && (
        <Notice title="Truncated history">This event has too many entries to keep, so some were dropped.</Notice>
      )}
      <ol className={classes["timeline"]} aria-label="Timeline">
        {history.entries.map((entry, i) => {
          const { title, badge, color, note } = stepOf(history.entries, i);
          const Icon = iconOf(entry);
          return (
            <li key={i} className={classes["entry"]}>
              <ThemeIcon variant="light" color={color} radius="xl" size={28}>
                <Icon size={15} />
              </ThemeIcon>
              <div>
                <Group gap="2px 10px" mih={28}>
                  <Text fw={600} size="sm">
                    {title}
                  </Text>
                  <Badge variant="light" color={color} mr="auto">
                    {badge}
                  </Badge>
                  <Text size="xs" c="dimmed">
                    {formatTimestamp(entry.time, zone)} · {formatRelative(entry.time, now)}
                  </Text>
                </Group>
                <Text size="sm" c="dimmed">
                  {note}
                </Text>
                <dl className={classes["facts"]}>
                  <Facts entry={entry} />
                </dl>
              </div>
            </li>
          );
        })}
      </ol>
    </Stack>
  );
}

/** Says which request a claim belongs to. It renders nothing for a claim without a description. */
export function ClaimDescription({ record }: { readonly record: ClaimRecord }): ReactNode {
  const fields = descriptionFields(record);
  if (fields.length === 0) return null;
  return (
    <dl className={classes["facts"]}>
      {[...fields, ["Event ID", record.eventId] as const].map(([name, text]) => (
        <Fact key={name} name={name}>
          <EscapedCode text={text} />
        </Fact>
      ))}
    </dl>
  );
}

export function Notice({ title, children }: { readonly title: string; readonly children: ReactNode }): ReactNode {
  return (
    <Alert color="yellow" title={title} icon={<Info size={18} />} role="note" py="xs">
      {children}
    </Alert>
  );
}

export function DroppedNotice({ until }: { readonly until: Timestamp | undefined }): ReactNode {
  const { zone } = useSettings();
  if (until === undefined) return null;
  return (
    <Notice title="Some deliveries may be missing">
      This tenant reached its history limit, so duplicates and rejections up to {formatTimestamp(until, zone)} may be missing.
      Attempts and operator actions are not affected.
    </Notice>
  );
}

const statusIcons: Readonly<Partial<Record<AttemptStatus, LucideIcon>>> = {
  [AttemptStatus.RUNNING]: Play,
  [AttemptStatus.SUCCEEDED]: Check,
  [AttemptStatus.REJECTED]: Ban,
  [AttemptStatus.RELEASED]: Undo2,
  [AttemptStatus.LEASE_EXPIRED]: TimerOff,
  [AttemptStatus.INTERRUPTED]: Undo2,
};

function iconOf({ kind }: HistoryEntry): LucideIcon {
  switch (kind.case) {
    case "attempt":
      return statusIcons[kind.value.status] ?? Circle;
    case "operatorAction":
      return UserRound;
    case "deliveries":
      if (kind.value.observedCount === kind.value.count) return Eye;
      return [Decision.MISMATCH, Decision.TOO_OLD, Decision.IN_DOUBT].includes(kind.value.decision) ? Ban : Copy;
    case undefined:
      return Circle;
  }
}

function Facts({ entry: { kind, time } }: { readonly entry: HistoryEntry }): ReactNode {
  const { zone } = useSettings();
  switch (kind.case) {
    case "attempt": {
      const { caller, fence, endTime } = kind.value;
      return (
        <>
          <CallerFacts caller={caller} />
          {fence !== 0n && <Fact name="Fencing token">{String(fence)}</Fact>}
          {time !== undefined && endTime !== undefined && (
            <Fact name="Duration">
              <span title={`Ended ${formatTimestamp(endTime, zone)}`}>
                {formatMillis(Math.max(0, toMillis(endTime) - toMillis(time)))}
              </span>
            </Fact>
          )}
        </>
      );
    }
    case "operatorAction":
      return (
        <>
          <Fact name="Actor">
            <KeyName name={kind.value.keyName} id={kind.value.actor} />
          </Fact>
          <Fact name="Reason">
            <EscapedText text={kind.value.reason} />
          </Fact>
        </>
      );
    case "deliveries": {
      const { caller, count, lastTime, eventTime } = kind.value;
      return (
        <>
          <CallerFacts caller={caller} />
          {count > 1n && <Fact name="Latest delivery">{formatTimestamp(lastTime, zone)}</Fact>}
          {eventTime !== undefined && <Fact name="Event time">{formatTimestamp(eventTime, zone)}</Fact>}
        </>
      );
    }
    case undefined:
      return null;
  }
}

function CallerFacts({ caller }: { readonly caller: Caller | undefined }): ReactNode {
  if (caller === undefined) return null;
  return (
    <>
      {caller.keyId !== "" && (
        <Fact name="API key">
          <KeyName name={caller.keyName} id={caller.keyId} />
        </Fact>
      )}
      {caller.worker !== "" && (
        <Fact name="Worker">
          <EscapedCode text={caller.worker} />
        </Fact>
      )}
      {caller.traceId !== "" && (
        <Fact name="Trace ID">
          <EscapedCode text={caller.traceId} />
        </Fact>
      )}
    </>
  );
}

function Fact({ name, children }: { readonly name: string; readonly children: ReactNode }): ReactNode {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}
