import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Button, Group, List, Loader, Modal, Progress, Stack, Text } from "@mantine/core";
import { useMutation, useQuery } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { ChangeForm } from "../app/ChangeForm";
import { ProblemNote } from "../app/ProblemNote";
import { Foreign } from "../app/Shown";
import { useWho } from "../app/who";
import { TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { count } from "../words/bytes";
import { kindOf } from "./kinds";
import { type FindingsFilter, findingsMax, resolveAll, type Resolved, waiting } from "./many";

interface ResolveManyProps {
  /** Those that were chosen, or a filter for all that fit. */
  readonly of: readonly Finding[] | FindingsFilter;
  readonly close: () => void;
  /** Told which of them are not to be chosen any more. */
  readonly done: (ids: readonly string[]) => void;
}

/** Resolves many findings for one reason, counted first. */
export function ResolveMany({ of, close, done }: ResolveManyProps): ReactNode {
  if ("length" in of) return <Resolve findings={of} more={false} close={close} done={done} />;
  return <Counted filter={of} close={close} done={done} />;
}

interface CountedProps extends Omit<ResolveManyProps, "of"> {
  readonly filter: FindingsFilter;
}

function Counted({ filter, close, done }: CountedProps): ReactNode {
  const admin = createClient(TenantAdminService, useTransport());
  const [found, setFound] = useState(0);
  const counted = useQuery({
    queryKey: ["findings that wait", filter],
    queryFn: ({ signal }) => waiting(admin, filter, signal, setFound),
    // It is counted once, when the form opens: what is resolved is what was counted.
    staleTime: Infinity,
    gcTime: 0,
    retry: false,
  });
  if (counted.data !== undefined)
    return <Resolve findings={counted.data.findings} more={counted.data.more} close={close} done={done} />;
  return (
    <Modal opened onClose={close} title="Resolve all that match">
      {counted.error === null ? (
        <Group>
          <Loader size="sm" aria-label="Counting" /> <Text>Counting… {count(found)} so far.</Text>
        </Group>
      ) : (
        <ProblemNote error={counted.error} again={() => void counted.refetch()} />
      )}
    </Modal>
  );
}

interface ResolveProps extends Omit<ResolveManyProps, "of"> {
  readonly findings: readonly Finding[];
  readonly more: boolean;
}

function Resolve({ findings, more, close, done }: ResolveProps): ReactNode {
  const { tenant } = useWho();
  const admin = createClient(TenantAdminService, useTransport());
  const [ids] = useState(() => new Map(findings.map((f) => [f.id, crypto.randomUUID()])));
  const [sofar, setSofar] = useState<Resolved>({ done: 0, left: [] });
  const work = useMutation({
    mutationFn: (reason: string) => resolveAll(admin, tenant, findings, reason, ids, setSofar),
    onSuccess: ({ left }) => {
      done(findings.map((f) => f.id));
      if (left.length === 0) close();
    },
  });
  if (work.data !== undefined && work.data.left.length > 0) return <Left resolved={work.data} close={close} />;
  const handled = sofar.done + sofar.left.length;
  return (
    <ChangeForm
      title={`Resolve ${count(findings.length)} findings`}
      button="Resolve all"
      error={work.error}
      busy={work.isPending}
      ready={findings.length > 0}
      submit={(reason) => work.mutate(reason)}
      close={close}
    >
      <Text size="sm">
        Each finding is resolved with the same reason.
        {more && ` More findings match, but the limit is ${count(findingsMax)} at a time.`}
      </Text>
      {handled > 0 && (
        <>
          <Progress value={(100 * handled) / findings.length} aria-label="Progress" />
          <Text size="sm" aria-live="polite">
            {count(sofar.done)} resolved.
          </Text>
        </>
      )}
    </ChangeForm>
  );
}

/** So many of those that were left are named. */
const named = 20;

function Left({ resolved, close }: { readonly resolved: Resolved; readonly close: () => void }): ReactNode {
  const { done, left } = resolved;
  return (
    <Modal opened onClose={close} title={`${count(done)} resolved, ${count(left.length)} skipped`}>
      <Stack>
        <Text size="sm">These findings changed in the meantime. Review them again:</Text>
        <List size="sm">
          {left.slice(0, named).map((f) => (
            <List.Item key={f.id}>
              {kindOf(f.kind).label} {f.consumer !== "" && <Foreign text={`${f.consumer}: ${f.eventId}`} />}
            </List.Item>
          ))}
        </List>
        {left.length > named && <Text size="sm">and {count(left.length - named)} more.</Text>}
        <Group justify="flex-end">
          <Button onClick={close}>Close</Button>
        </Group>
      </Stack>
    </Modal>
  );
}
