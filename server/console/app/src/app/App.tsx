import { TransportProvider } from "@connectrpc/connect-query";
import { Alert, Button, Center, Loader, Stack } from "@mantine/core";
import { Notifications, notifications } from "@mantine/notifications";
import { QueryClient, QueryClientProvider, queryOptions, useQuery, useQueryClient } from "@tanstack/react-query";
import { RouterProvider } from "@tanstack/react-router";
import { useCallback, useEffect, useMemo, useSyncExternalStore, type ReactNode } from "react";
import { fetchSession, signOut, type Session } from "../api/session";
import { shouldRetry } from "../api/errors";
import { consoleTransport } from "../api/transport";
import { SecretDialog } from "../components/SecretDialog";
import { activeSession, defaultTenant } from "./active-session";
import { parseSearch, stringifySearch } from "./query-string";
import { NoAccess } from "./tenant-switching";
import { router } from "./routes";
import { SettingsProvider } from "./settings";
import { SignIn } from "./SignIn";
import { AuthContext } from "./auth-context";

const sessionKey = ["session"] as const;

export function newQueryClient(): QueryClient {
  // Automatic refetching is off by default, so that pausing auto-refresh stops all of it. Queries opt in with
  // useAutoRefresh.
  const noAutoRefetch = { refetchOnWindowFocus: false, refetchOnReconnect: false };
  // Make requests fail while the browser is offline. By default React Query would hold them back silently, which shows
  // stale data and applies changes at an unexpected time.
  const networkMode = "always";
  return new QueryClient({
    defaultOptions: {
      queries: { retry: shouldRetry, staleTime: 2000, networkMode, ...noAutoRefetch },
      mutations: { retry: false, networkMode },
    },
  });
}

const client = newQueryClient();

/**
 * How often the session is polled. The server rotates the session token during these polls, which do not count as user
 * activity.
 */
const sessionPollMs = 600_000;

/** Removes every cached query except the session. */
function clearUserData(queries: QueryClient): void {
  queries.removeQueries({ predicate: (q) => q.queryKey[0] !== sessionKey[0] });
}

/** The session query. It clears cached data when the user changes or signs out, which can happen in another tab. */
export function sessionOptions(queries: QueryClient) {
  const loadSession = async (): Promise<Session | null> => {
    const before = queries.getQueryData<Session | null>(sessionKey);
    const latest = await fetchSession();
    if (before !== undefined && before !== null && (latest?.keyId !== before.keyId || latest.person !== before.person))
      clearUserData(queries);
    return latest;
  };
  return queryOptions({
    queryKey: sessionKey,
    queryFn: loadSession,
    staleTime: sessionPollMs,
    refetchInterval: sessionPollMs,
    refetchOnWindowFocus: true,
    retry: false,
  });
}

export function App(): ReactNode {
  return (
    <QueryClientProvider client={client}>
      <SettingsProvider>
        <Notifications />
        <AuthGate />
        <SecretDialog />
      </SettingsProvider>
    </QueryClientProvider>
  );
}

/** Shows the sign-in form until there is a session. The URL is unchanged, so deep links survive the sign-in. */
function AuthGate(): ReactNode {
  const queries = useQueryClient();
  const query = useQuery(sessionOptions(queries));
  const session = query.data;
  // Does nothing if the session has changed, so that a late Unauthenticated response cannot end a newer session.
  const clearSession = useCallback(() => {
    if (queries.getQueryData(sessionKey) !== session) return;
    void queries.cancelQueries({ queryKey: sessionKey });
    clearUserData(queries);
    queries.setQueryData<Session | null>(sessionKey, null);
  }, [queries, session]);
  if (query.isPending) {
    return (
      <Center mih="100vh">
        <Loader aria-label="Loading" />
      </Center>
    );
  }
  // The first load failed. If a later poll fails, the session stays and each view reports its own errors.
  if (query.data === undefined) {
    return (
      <Center mih="100vh" p="md" component="main">
        <Alert color="red" title="The server is unavailable" role="alert">
          <Stack gap="sm" align="flex-start">
            {query.error.message}
            <Button variant="default" loading={query.isFetching} onClick={() => void query.refetch()}>
              Try again
            </Button>
            <Button variant="default" onClick={() => queries.setQueryData<Session | null>(sessionKey, null)}>
              Go to the sign-in page
            </Button>
          </Stack>
        </Alert>
      </Center>
    );
  }
  if (query.data === null) return <SignIn onSignedIn={(session) => queries.setQueryData(sessionKey, session)} />;
  // A person stays the same user when the group's key is rotated.
  const user = query.data.person === "" ? `key ${query.data.keyId}` : `person ${query.data.person}`;
  return <SignedIn key={user} session={query.data} clearSession={clearSession} />;
}

function useTenant(session: Session): string {
  const subscribe = useCallback((onChange: () => void) => router.subscribe("onResolved", onChange), []);
  const selected = useSyncExternalStore(subscribe, () => {
    const search: Readonly<Record<string, unknown>> = { ...router.state.location.search };
    return typeof search["tenant"] === "string" ? search["tenant"] : "";
  });
  return session.platform ? selected : "";
}

/** Signs out. On failure, warns the user that the session is still valid in this browser or on the server. */
export async function endSession(clearSession: () => void): Promise<void> {
  try {
    await signOut();
    clearSession();
  } catch (err) {
    const stillSignedIn = await fetchSession().then(
      (session) => session !== null,
      () => true,
    );
    if (!stillSignedIn) clearSession();
    notifications.show({
      color: "red",
      autoClose: false,
      title: stillSignedIn ? "You are still signed in" : "You are signed out of this browser only",
      message: err instanceof Error ? err.message : String(err),
    });
  }
}

/**
 * Returns the URL's parameters, or null while it adds the default tenant. With the tenant in the URL, a reload or a
 * copied link opens the same one.
 */
function usePinnedSearch(session: Session): Readonly<Record<string, string>> | null {
  const subscribe = useCallback((onChange: () => void) => router.history.subscribe(onChange), []);
  const search = parseSearch(useSyncExternalStore(subscribe, () => router.history.location.search));
  const missing = (search["tenant"] ?? "") === "" ? defaultTenant(session) : "";
  useEffect(() => {
    const { pathname, search: query } = router.history.location;
    if (missing !== "") router.history.replace(pathname + stringifySearch({ ...parseSearch(query), tenant: missing }));
  }, [missing]);
  return missing === "" ? search : null;
}

interface SignedInProps {
  readonly session: Session;
  readonly clearSession: () => void;
}

function SignedIn({ session, clearSession }: SignedInProps): ReactNode {
  const search = usePinnedSearch(session);
  const [tenant, as] = [search?.["tenant"], search?.["as"]];
  const active = useMemo(() => activeSession(session, { tenant, as }), [session, tenant, as]);
  if (search === null) return null;
  if (active === null) return <NoAccess session={session} signOut={() => void endSession(clearSession)} />;
  return <Console session={active} clearSession={clearSession} />;
}

function Console({ session, clearSession }: SignedInProps): ReactNode {
  const queries = useQueryClient();
  const tenant = useTenant(session);
  const [shown, member] = [session.platform ? "*" : session.tenant, session.member === true];
  const transport = useMemo(() => {
    // A refusal can mean that a binding was removed, or that another tab signed in as someone else.
    const onDenied = (): void => void queries.invalidateQueries({ queryKey: sessionKey }, { cancelRefetch: false });
    return consoleTransport({ shown, member, onUnauthenticated: clearSession, onDenied });
  }, [queries, shown, member, clearSession]);
  const auth = useMemo(
    () => ({
      session,
      tenant,
      signOut: () => void endSession(clearSession),
    }),
    [session, tenant, clearSession],
  );
  return (
    <TransportProvider transport={transport}>
      <AuthContext value={auth}>
        <RouterProvider router={router} />
      </AuthContext>
    </TransportProvider>
  );
}
