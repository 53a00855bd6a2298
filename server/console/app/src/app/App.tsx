import { TransportProvider } from "@connectrpc/connect-query";
import { Alert, Button, Center, Loader, Stack } from "@mantine/core";
import { Notifications, notifications } from "@mantine/notifications";
import { QueryClient, QueryClientProvider, queryOptions, useQuery, useQueryClient } from "@tanstack/react-query";
import { RouterProvider } from "@tanstack/react-router";
import { useCallback, useMemo, useSyncExternalStore, type ReactNode } from "react";
import { current, signOut, type Session } from "../api/session";
import { worthRetry } from "../api/problem";
import { consoleTransport } from "../api/transport";
import { router } from "./routes";
import { SettingsProvider } from "./settings";
import { SignIn } from "./SignIn";
import { WhoContext } from "./who";

const sessionKey = ["session"] as const;

export function newQueryClient(): QueryClient {
  // What is to come again by itself says so with useLive: otherwise a pause would not be one.
  const still = { refetchOnWindowFocus: false, refetchOnReconnect: false };
  // By default calls wait for the network unseen: old figures would pass for new, and a change would be made whenever it is back.
  const networkMode = "always";
  return new QueryClient({
    defaultOptions: {
      queries: { retry: worthRetry, staleTime: 2000, networkMode, ...still },
      mutations: { retry: false, networkMode },
    },
  });
}

const client = newQueryClient();

/** How often the page asks who is signed in: on that call a session gets another token. It keeps no session alive. */
const askAgainMs = 600_000;

/** Drops what was read for somebody, and leaves who that is. */
function forget(queries: QueryClient): void {
  queries.removeQueries({ predicate: (q) => q.queryKey[0] !== sessionKey[0] });
}

/** Who is signed in. What was read for somebody is dropped when it is somebody else, or nobody, as another tab can have it. */
export function sessionOptions(queries: QueryClient) {
  const ask = async (): Promise<Session | null> => {
    const before = queries.getQueryData<Session | null>(sessionKey);
    const now = await current();
    if (before !== undefined && before !== null && (now?.keyId !== before.keyId || now.person !== before.person)) forget(queries);
    return now;
  };
  return queryOptions({
    queryKey: sessionKey,
    queryFn: ask,
    staleTime: askAgainMs,
    refetchInterval: askAgainMs,
    refetchOnWindowFocus: true,
    retry: false,
  });
}

export function App(): ReactNode {
  return (
    <QueryClientProvider client={client}>
      <SettingsProvider>
        <Notifications />
        <Entrance />
      </SettingsProvider>
    </QueryClientProvider>
  );
}

/** The page for who has signed in, and the door for who has not. The address stays meanwhile. */
function Entrance(): ReactNode {
  const queries = useQueryClient();
  const asked = useQuery(sessionOptions(queries));
  const session = asked.data;
  // A late answer to somebody who has left ends nobody else's session.
  const leave = useCallback(() => {
    if (queries.getQueryData(sessionKey) !== session) return;
    void queries.cancelQueries({ queryKey: sessionKey });
    forget(queries);
    queries.setQueryData<Session | null>(sessionKey, null);
  }, [queries, session]);
  const transport = useMemo(() => consoleTransport(leave), [leave]);
  if (asked.isPending) {
    return (
      <Center mih="100vh">
        <Loader aria-label="Loading" />
      </Center>
    );
  }
  // One that cannot be asked again goes on: its calls say what is wrong.
  if (asked.data === undefined) {
    return (
      <Center mih="100vh" p="md" component="main">
        <Alert color="red" title="The server is unavailable" role="alert">
          <Stack gap="sm" align="flex-start">
            {asked.error.message}
            <Button variant="default" loading={asked.isFetching} onClick={() => void asked.refetch()}>
              Try again
            </Button>
          </Stack>
        </Alert>
      </Center>
    );
  }
  if (asked.data === null) return <SignIn signedIn={(session) => queries.setQueryData(sessionKey, session)} />;
  return (
    <TransportProvider transport={transport}>
      <SignedIn key={`${asked.data.keyId} ${asked.data.person}`} session={asked.data} leave={leave} />
    </TransportProvider>
  );
}

function useTenant(session: Session): string {
  const subscribe = useCallback((changed: () => void) => router.subscribe("onResolved", changed), []);
  const chosen = useSyncExternalStore(subscribe, () => {
    const search: Readonly<Record<string, unknown>> = { ...router.state.location.search };
    return typeof search["tenant"] === "string" ? search["tenant"] : "";
  });
  return session.platform ? chosen : "";
}

/** Leaves when the session has ended, and says so when it has not everywhere, or not at all: it would go on unseen. */
export async function endSession(leave: () => void): Promise<void> {
  try {
    await signOut();
    leave();
  } catch (err) {
    const still = await current().then(
      (session) => session !== null,
      () => true,
    );
    if (!still) leave();
    notifications.show({
      color: "red",
      autoClose: false,
      title: still ? "You are still signed in" : "You are signed out of this browser only",
      message: err instanceof Error ? err.message : String(err),
    });
  }
}

function SignedIn({ session, leave }: { readonly session: Session; readonly leave: () => void }): ReactNode {
  const tenant = useTenant(session);
  const who = useMemo(
    () => ({
      session,
      tenant,
      signOut: () => void endSession(leave),
    }),
    [session, tenant, leave],
  );
  return (
    <WhoContext value={who}>
      <RouterProvider router={router} />
    </WhoContext>
  );
}
