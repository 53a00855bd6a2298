import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery, useMutation } from "@connectrpc/connect-query";
import { Alert, Button, Checkbox, Group, Table, TextInput } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { useAuth } from "../app/auth-context";
import { useListAutoRefresh } from "../app/settings";
import { listRow } from "../app/shortcuts";
import { ChangeForm } from "../components/ChangeForm";
import { DataTable } from "../components/DataTable";
import { KeyName, TimeAgo } from "../components/formatted-text";
import { Page, PagedList } from "../components/Page";
import { toMillis } from "../format/time";
import { SessionService, type Session } from "../gen/warifu/v1/sessions_pb";

const searchDelayMs = 250;

export function SessionsView(): ReactNode {
  const { tenant, session } = useAuth();
  const [typed, setTyped] = useState("");
  const [search] = useDebouncedValue(typed, searchDelayMs);
  const [ending, setEnding] = useState<Session | null>(null);
  const query = useInfiniteQuery(
    SessionService.method.listSessions,
    { tenant, search, pageSize: 200, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  const sessions = query.data?.pages.flatMap((page) => page.sessions) ?? [];
  const now = toMillis(timestampNow());
  const close = (): void => {
    setEnding(null);
    void query.refetch();
  };
  return (
    <Page
      title="Sessions"
      intro={
        session.platform && tenant === ""
          ? "Everyone who is signed in to the console."
          : "Everyone who is signed in with access to this tenant, except platform admins."
      }
      actions={
        <TextInput
          type="search"
          aria-label="Filter sessions"
          placeholder="Person or key ID"
          value={typed}
          onChange={(event) => setTyped(event.currentTarget.value)}
        />
      }
    >
      <PagedList query={query} count={sessions.length} empty={search === "" ? "Nobody is signed in" : "No session matches"}>
        <DataTable label="Sessions" columns={["Who", "Access", "Signed in", "Groups checked"]} actions>
          {sessions.map((s) => (
            <Row key={s.id} session={s} now={now} onEnd={() => setEnding(s)} />
          ))}
        </DataTable>
      </PagedList>
      {ending !== null && <EndSession session={ending} close={close} />}
    </Page>
  );
}

interface RowProps {
  readonly session: Session;
  readonly now: number;
  readonly onEnd: () => void;
}

function Row({ session, now, onEnd }: RowProps): ReactNode {
  return (
    <Table.Tr {...listRow}>
      <Table.Td>
        {session.person === "" ? <KeyName name="API key" id={session.keyId} /> : <KeyName name={session.name} id={session.person} />}
      </Table.Td>
      <Table.Td data-label="Access">{session.platform ? "Platform" : session.tenants.join(", ") || "–"}</Table.Td>
      <Table.Td data-label="Signed in">
        <TimeAgo at={session.createdAt} now={now} />
      </Table.Td>
      <Table.Td data-label="Groups checked">
        <TimeAgo at={session.checkedAt} now={now} />
      </Table.Td>
      <Table.Td>
        <Group justify="flex-end">
          <Button size="xs" variant="light" color="red" onClick={onEnd}>
            End…
          </Button>
        </Group>
      </Table.Td>
    </Table.Tr>
  );
}

function EndSession({ session, close }: { readonly session: Session; readonly close: () => void }): ReactNode {
  const { tenant } = useAuth();
  const end = useMutation(SessionService.method.endSessions, { onSuccess: close });
  const changeId = useChangeId();
  const signedOn = session.person !== "";
  const [all, setAll] = useState(signedOn);
  const submit = (reason: string): void => {
    const target = all ? { person: session.person } : { id: session.id };
    end.mutate({ tenant, ...target, change: changeMetadata(reason, 0n, changeId([reason, all])) });
  };
  return (
    <ChangeForm
      title={`End the session of ${session.name || session.person || `key ${session.keyId}`}`}
      button="End"
      color="red"
      error={end.error}
      busy={end.isPending}
      ready
      submit={submit}
      close={close}
    >
      <Alert color="red">
        The session ends within 5 s. To prevent a new sign-in, {signedOn ? "remove the person at the provider" : "revoke the key"}.
      </Alert>
      {signedOn && (
        <Checkbox label="Also end this person’s other sessions" checked={all} onChange={(event) => setAll(event.currentTarget.checked)} />
      )}
    </ChangeForm>
  );
}
