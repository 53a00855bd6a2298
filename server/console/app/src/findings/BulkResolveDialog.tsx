import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Button, Group, List, Loader, Modal, Progress, Stack, Text } from "@mantine/core";
import { useMutation, useQuery } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { ChangeForm } from "../components/ChangeForm";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { formatCount } from "../format/numbers-and-bytes";
import { kindOf } from "./kinds";
import { type FindingsFilter, findingsMax, resolveAll, type BulkResult, fetchUnresolved } from "./bulk-requests";

interface BulkResolveProps {
  /** The selected findings, or a filter to resolve every match. */
  readonly target: readonly Finding[] | FindingsFilter;
  readonly close: () => void;
  /** Receives the IDs of the processed findings, so that the caller can deselect them. */
  readonly done: (ids: readonly string[]) => void;
}

/** Resolves several findings with one reason. It shows their number before the user confirms. */
export function BulkResolveDialog({ target, close, done }: BulkResolveProps): ReactNode {
  if ("length" in target) return <Resolve findings={target} more={false} close={close} done={done} />;
  return <ResolveMatching filter={target} close={close} done={done} />;
}

interface ResolveMatchingProps extends Omit<BulkResolveProps, "target"> {
  readonly filter: FindingsFilter;
}

function ResolveMatching({ filter, close, done }: ResolveMatchingProps): ReactNode {
  const admin = createClient(TenantAdminService, useTransport());
  const [found, setFound] = useState(0);
  const query = useQuery({
    queryKey: ["unresolved findings", filter],
    queryFn: ({ signal }) => fetchUnresolved(admin, filter, signal, setFound),
    // Fetch once, when the dialog opens, so that exactly the counted findings are resolved.
    staleTime: Infinity,
    gcTime: 0,
    retry: false,
  });
  if (query.data !== undefined)
    return <Resolve findings={query.data.findings} more={query.data.more} close={close} done={done} />;
  return (
    <Modal opened onClose={close} title="Resolve all that match">
      {query.error === null ? (
        <Group>
          <Loader size="sm" aria-label="Counting" /> <Text>Counting… {formatCount(found)} so far.</Text>
        </Group>
      ) : (
        <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />
      )}
    </Modal>
  );
}

interface ResolveProps extends Omit<BulkResolveProps, "target"> {
  readonly findings: readonly Finding[];
  readonly more: boolean;
}

function Resolve({ findings, more, close, done }: ResolveProps): ReactNode {
  const { tenant } = useAuth();
  const admin = createClient(TenantAdminService, useTransport());
  const [changeIds] = useState(() => new Map(findings.map((f) => [f.id, crypto.randomUUID()])));
  const [progress, setProgress] = useState<BulkResult>({ done: 0, skipped: [] });
  const mutation = useMutation({
    mutationFn: (reason: string) => resolveAll(admin, tenant, findings, reason, changeIds, setProgress),
    onSuccess: ({ skipped }) => {
      done(findings.map((f) => f.id));
      if (skipped.length === 0) close();
    },
  });
  if (mutation.data !== undefined && mutation.data.skipped.length > 0)
    return <SkippedDialog resolved={mutation.data} close={close} />;
  const handled = progress.done + progress.skipped.length;
  return (
    <ChangeForm
      title={`Resolve ${formatCount(findings.length)} ${findings.length === 1 ? "finding" : "findings"}`}
      button="Resolve all"
      error={mutation.error}
      busy={mutation.isPending}
      ready={findings.length > 0}
      submit={(reason) => mutation.mutate(reason)}
      close={close}
    >
      <Text size="sm">
        Each finding is resolved with the same reason. In-doubt findings are left out: they close with their claims.
        {more && ` More findings match, but the limit is ${formatCount(findingsMax)} at a time.`}
      </Text>
      {handled > 0 && (
        <>
          <Progress value={(100 * handled) / findings.length} aria-label="Progress" />
          <Text size="sm" aria-live="polite">
            {formatCount(progress.done)} resolved.
          </Text>
        </>
      )}
    </ChangeForm>
  );
}

const maxListed = 20;

function SkippedDialog({ resolved, close }: { readonly resolved: BulkResult; readonly close: () => void }): ReactNode {
  const { done, skipped } = resolved;
  return (
    <Modal opened onClose={close} title={`${formatCount(done)} resolved, ${formatCount(skipped.length)} skipped`}>
      <Stack>
        <Text size="sm">These findings changed in the meantime. Review them again:</Text>
        <List size="sm">
          {skipped.slice(0, maxListed).map((f) => (
            <List.Item key={f.id}>
              {kindOf(f.kind).label} {f.consumer !== "" && <EscapedCode text={`${f.consumer}: ${f.eventId}`} />}
            </List.Item>
          ))}
        </List>
        {skipped.length > maxListed && <Text size="sm">and {formatCount(skipped.length - maxListed)} more.</Text>}
        <Group justify="flex-end">
          <Button onClick={close}>Close</Button>
        </Group>
      </Stack>
    </Modal>
  );
}
