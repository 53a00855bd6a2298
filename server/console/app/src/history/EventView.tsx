import { ActionIcon, Badge, Button, Card, CopyButton, Group, List, Loader, Stack, Text, Title } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { Check, Copy, Lock, Search, SearchX } from "lucide-react";
import { lazy, Suspense, useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { Empty, Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode } from "../components/formatted-text";
import { useNow } from "../app/useNow";
import { useAuth } from "../app/auth-context";
import { ClaimActions } from "../claims/ClaimActions";
import { ClaimAssignee } from "../claims/assignments";
import { ClaimDrawer, type ClaimId } from "../claims/ClaimDrawer";
import { State } from "../gen/warifu/v1/claim_pb";
import { type EventHistory } from "../gen/warifu/v1/history_pb";
import { stateBadge } from "../format/claim";
import { ClaimDescription, DroppedNotice, History, Notice } from "./History";
import { useHistories } from "./useHistories";
import { useReferenceSearch } from "./useReferenceSearch";

const AllTenantsEvent = lazy(async () => ({ default: (await import("./AllTenantsEvent")).AllTenantsEvent }));

interface EventViewProps {
  readonly eventId: string;
  /** Empty for all consumers. */
  readonly consumer: string;
}

export function EventView({ eventId, consumer }: EventViewProps): ReactNode {
  const { session, tenant } = useAuth();
  return (
    <Page title="Event history" intro="Attempts, operator actions and repeated deliveries of one event.">
      {!hasScope(session, "read") ? (
        <Empty title="Your API key cannot read events" icon={Lock}>
          Sign in with a key that has the read scope.
        </Empty>
      ) : eventId === "" ? (
        <Empty title="Find an event" icon={Search}>
          Paste an event ID or an idempotency key into the search box at the top of the page.
        </Empty>
      ) : session.platform && tenant === "" ? (
        <Suspense fallback={<Loader aria-label="Loading" />}>
          <AllTenantsEvent key={eventId} eventId={eventId} />
        </Suspense>
      ) : (
        <Histories key={`${consumer}\n${eventId}`} eventId={eventId} consumer={consumer} />
      )}
    </Page>
  );
}

function Histories({ eventId, consumer }: EventViewProps): ReactNode {
  const { session } = useAuth();
  const { data, error, isPending, refetch } = useHistories(eventId, consumer);
  const search = useReferenceSearch(eventId, consumer);
  const matches = search.data?.claims.filter((claim) => claim.eventId !== eventId) ?? [];
  const noHistory = data?.histories.length === 0;
  const reload = (): void => void refetch();
  return (
    <>
      <Group gap="xs">
        <Text size="xl" fw={600} miw={0} style={{ whiteSpace: "pre-wrap" }} data-testid="event-id">
          <EscapedCode text={eventId} />
        </Text>
        <CopyButton value={eventId}>
          {({ copied, copy }) => (
            <ActionIcon variant="default" onClick={copy} aria-label={copied ? "Copied" : "Copy event ID"}>
              {copied ? <Check size={14} /> : <Copy size={14} />}
            </ActionIcon>
          )}
        </CopyButton>
        {consumer !== "" && (
          <Text size="sm" c="dimmed" ml="auto">
            Showing only <EscapedCode text={consumer} />.{" "}
            <Link to="/events" search={{ id: eventId }}>
              Show all consumers
            </Link>
          </Text>
        )}
        {consumer === "" && hasScope(session, "admin:platform") && (
          <Text size="sm" ml="auto">
            <Link to="/events" search={{ id: eventId, tenant: undefined }}>
              Search all tenants
            </Link>
          </Text>
        )}
      </Group>
      {error !== null && <ErrorAlert error={error} onRetry={reload} />}
      {error === null && search.error !== null && <ErrorAlert error={search.error} onRetry={() => void search.refetch()} />}
      {(isPending || (noHistory && search.isPending)) && <Loader aria-label="Loading" />}
      {search.data?.incomplete !== undefined && (
        <Notice title="Not all unfinished claims were searched for this reference">{search.data.incomplete}</Notice>
      )}
      {data?.incomplete === true && (
        <Notice title="Not all consumers were searched">
          This tenant has too many consumers for one search. To check another, filter the claims list by consumer and ID.
        </Notice>
      )}
      <DroppedNotice until={data?.droppedUntil} />
      {noHistory && search.isSuccess && matches.length === 0 && <NotFound eventId={eventId} />}
      <ConsumerCards eventId={eventId} histories={data?.histories} />
      {matches.map((claim) => (
        <ReferenceMatch key={`${claim.consumer}\n${claim.eventId}`} eventId={claim.eventId} consumer={claim.consumer} />
      ))}
    </>
  );
}

/** The history of a claim that was found by its reference. */
function ReferenceMatch({ eventId, consumer }: ClaimId): ReactNode {
  const { data, error, refetch } = useHistories(eventId, consumer);
  const reload = (): void => void refetch();
  return (
    <>
      {error !== null && <ErrorAlert error={error} onRetry={reload} />}
      <ConsumerCards eventId={eventId} histories={data?.histories} />
    </>
  );
}

interface ConsumerCardsProps {
  readonly eventId: string;
  readonly histories: readonly EventHistory[] | undefined;
}

function ConsumerCards({ eventId, histories }: ConsumerCardsProps): ReactNode {
  const [open, setOpen] = useState<ClaimId | null>(null);
  return (
    <>
      {histories?.map((history) => (
        <ConsumerCard key={history.consumer} history={history} onOpen={() => setOpen({ consumer: history.consumer, eventId })} />
      ))}
      <ClaimDrawer claimId={open} onClose={() => setOpen(null)} />
    </>
  );
}

interface ConsumerCardProps {
  readonly history: EventHistory;
  readonly onOpen: () => void;
}

function ConsumerCard({ history, onOpen }: ConsumerCardProps): ReactNode {
  const now = useNow();
  const { record } = history;
  const state = record?.state ?? State.ABSENT;
  return (
    <Card component="section" aria-label={history.consumer} padding="md">
      <Card.Section withBorder inheritPadding py="sm" mb="md">
        <Group gap="xs">
          <Title order={2} size="h5" style={{ overflowWrap: "anywhere" }}>
            {history.consumer}
          </Title>
          <Badge variant="light" color={stateBadge(record).color} mr="auto">
            {stateBadge(record).label}
          </Badge>
          <Group gap="xs">
            {record !== undefined && <ClaimActions record={record} />}
            {state !== State.ABSENT && (
              <Button size="xs" variant="default" onClick={onOpen}>
                Claim details
              </Button>
            )}
          </Group>
        </Group>
      </Card.Section>
      <Stack>
        {record !== undefined && <ClaimDescription record={record} />}
        <History history={history} now={now} />
        {record !== undefined && <ClaimAssignee record={record} now={now} />}
      </Stack>
    </Card>
  );
}

function NotFound({ eventId }: { readonly eventId: string }): ReactNode {
  const { consumerPrefix } = useAuth().session;
  const trimmed = eventId.trim();
  return (
    <Empty title="No history for this event ID" icon={SearchX}>
      <List size="sm" spacing={4}>
        {trimmed !== eventId && trimmed !== "" && (
          <List.Item>
            The ID starts or ends with whitespace.{" "}
            <Link to="/events" search={{ id: trimmed }}>
              Search without it
            </Link>
          </List.Item>
        )}
        <List.Item>
          IDs must match exactly, including case. To search by prefix, filter the <Link to="/claims">claims list</Link> by consumer.
        </List.Item>
        <List.Item>A reference, such as an idempotency key, finds only unfinished claims.</List.Item>
        <List.Item>History is deleted with the claim when its retention ends.</List.Item>
        <List.Item>A rejected delivery can take a few seconds to appear.</List.Item>
        {consumerPrefix !== "" && (
          <List.Item>
            Your API key sees only consumers that start with <EscapedCode text={consumerPrefix} />.
          </List.Item>
        )}
      </List>
    </Empty>
  );
}
