import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Alert, Button, Group, Loader, Text, TextInput } from "@mantine/core";
import { Link, useNavigate } from "@tanstack/react-router";
import { CircleCheck, ListFilter, SearchX } from "lucide-react";
import { lazy, Suspense, useCallback, useEffect, useMemo, useRef, useState, type ReactNode, type SubmitEvent } from "react";
import { hasScope } from "../api/session";
import { ExampleClaim } from "../components/ExampleClaim";
import { Empty, Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { autoRefreshes, longSearchRecords, scannedIn, useListAutoRefresh } from "../app/settings";
import { useFocusOnSlash } from "../app/shortcuts";
import { EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord, type State } from "../gen/warifu/v1/claim_pb";
import { formatCount } from "../format/numbers-and-bytes";
import {
  assignmentOf,
  filterByAssignment,
  useAssignments,
  type AssignmentFilter,
  type AssignmentFilterProps,
  AssignmentFilterControl,
} from "./assignments";
import { BulkActions } from "./BulkActions";
import { ClaimDrawer, type ClaimId } from "./ClaimDrawer";
import { toRequest, emptyFilter, type Filter, parseFilter, formatFilter } from "./filter";
import { SavedViews } from "./SavedViews";
import { ClaimsTable, claimKey } from "./ClaimsTable";

const FileActions = lazy(async () => ({ default: (await import("./FileActions")).FileActions }));

const pageSize = 200;

function useClaims(
  filter: Filter,
): ReturnType<
  typeof useInfiniteQuery<
    typeof ClaimAdminService.method.listClaims.input,
    typeof ClaimAdminService.method.listClaims.output,
    "pageToken"
  >
> {
  const { tenant } = useAuth();
  return useInfiniteQuery(
    ClaimAdminService.method.listClaims,
    {
      tenant,
      ...toRequest(filter),
      states: [...filter.states],
      pageSize,
      pageToken: "",
    },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
}

/** Pages load automatically until the list has this many rows, which is enough to fill the window. */
const minRows = 50;
/** Finds the claim under the keyboard cursor after the list changed. If it is gone, returns the row nearest its old one. */
export function rowOf(claims: readonly ClaimRecord[], current: { readonly key: string; readonly row: number }): number {
  const atRow = claims[current.row];
  if (current.row < 0 || (atRow !== undefined && claimKey(atRow) === current.key)) return current.row;
  const found = claims.findIndex((claim) => claimKey(claim) === current.key);
  return found >= 0 ? found : Math.min(current.row, claims.length - 1);
}

export interface ClaimsViewProps {
  readonly title: string;
  readonly intro: string;
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
  readonly open: ClaimId | null;
  readonly onOpen: (claimId: ClaimId | null) => void;
  /** Overrides the filter's states. The in-doubt queue uses this. */
  readonly fixed?: readonly State[];
  /** If set, the view shows assignees and a control to filter by assignment. */
  readonly queue?: AssignmentFilterProps;
  /** Invalid URL parameters. If not empty, the view shows a warning and hides the bulk actions. */
  readonly ignoredParams?: string;
}

export function ClaimsView({
  title,
  intro,
  filter,
  onFilter,
  open,
  onOpen,
  fixed,
  queue,
  ignoredParams = "",
}: ClaimsViewProps): ReactNode {
  const { session } = useAuth();
  const effective = useMemo(() => (fixed === undefined ? filter : { ...filter, states: fixed }), [filter, fixed]);
  const query = useClaims(effective);
  const assignments = useAssignments(queue !== undefined);
  const assignment = queue?.assignment ?? "all";
  // Wait for the assignments before filtering by them. Otherwise every claim would appear unassigned.
  const listed = assignment === "all" || assignments.loaded ? query.data : undefined;
  const claims = useMemo(
    () => filterByAssignment(listed?.pages.flatMap((page) => page.claims) ?? [], assignments.byClaim, assignment),
    [listed, assignments.byClaim, assignment],
  );
  // Track the keyboard cursor by claim key, so that it stays on the same claim when rows are inserted above it.
  const [current, setCurrent] = useState<{ readonly key: string; readonly row: number }>({ key: "", row: -1 });
  const activeRow = rowOf(claims, current);
  const setActiveRow = (row: number): void => {
    const claim = claims[row];
    setCurrent({ key: claim === undefined ? "" : claimKey(claim), row });
  };
  const [selected, setSelected] = useState<ReadonlyMap<string, ClaimRecord>>(new Map());
  const [stopped, setStopped] = useState(false);
  // Clear the selection when the filter changes, so that bulk actions do not affect hidden claims.
  const listKey = `${formatFilter(effective)} ${assignment}`;
  const [selectionKey, setSelectionKey] = useState(listKey);
  if (selectionKey !== listKey) {
    setSelectionKey(listKey);
    setSelected(new Map());
    setCurrent({ key: "", row: -1 });
    setStopped(false);
  }
  const { fetchNextPage, hasNextPage, isFetchingNextPage } = query;
  // After an error, stop paging until the next refresh. Otherwise the table would request the failed page in a loop.
  const failed = query.error !== null;
  const loadMore = useCallback(() => {
    if (hasNextPage && !isFetchingNextPage && !failed && !stopped) void fetchNextPage({ cancelRefetch: false });
  }, [fetchNextPage, hasNextPage, isFetchingNextPage, failed, stopped]);
  // With a selective filter, a page can be short or empty although later pages have matches.
  const needsMoreRows = claims.length < minRows && !failed;
  const pages = listed?.pages.length ?? 0;
  useEffect(() => {
    if (needsMoreRows && pages > 0) loadMore();
  }, [needsMoreRows, loadMore, pages]);
  const scanned = scannedIn(listed?.pages ?? []);
  const select = (claim: ClaimRecord, on: boolean): void => {
    const next = new Map(selected);
    if (on) next.set(claimKey(claim), claim);
    else next.delete(claimKey(claim));
    setSelected(next);
  };
  const canResolve = hasScope(session, "resolve");
  return (
    <Page title={title} intro={intro} actions={queue !== undefined && <AssignmentFilterControl {...queue} />}>
      <Search key={formatFilter(filter)} filter={filter} onFilter={onFilter} fixed={fixed !== undefined} />
      {ignoredParams !== "" && (
        <Alert color="yellow" title="Unrecognized filter in the URL">
          <EscapedCode text={ignoredParams} /> was ignored, so the list may show more than you intended. Search again to continue.
        </Alert>
      )}
      {assignments.error !== null && <ErrorAlert error={assignments.error} onRetry={assignments.refetch} />}
      {fixed === undefined && <SavedViews filter={filter} onFilter={onFilter} />}
      {queue !== undefined && (
        <Suspense fallback={<Group h={30} />}>
          <FileActions
            filter={ignoredParams === "" && assignment === "all" && filter.outcomes.length === 0 ? effective : undefined}
            done={() => void query.refetch()}
          />
        </Suspense>
      )}
      <Group justify="space-between" gap="xs" mih={30} my={-6}>
        <Text size="sm" fw={500} aria-live="polite">
          {query.isPending && "Loading…"}
          {listed !== undefined &&
            `${formatCount(claims.length)}${hasNextPage ? "+" : ""} ${claims.length === 1 ? "claim" : "claims"}`}
          {hasNextPage && needsMoreRows && !stopped && ", still searching…"}
          {selected.size > 0 && `, ${formatCount(selected.size)} selected`}
          {!autoRefreshes(listed?.pages ?? []) && ". Auto-refresh is off for long lists."}
        </Text>
        {canResolve && ignoredParams === "" && (assignment === "all" || selected.size > 0) && (
          <BulkActions
            key={listKey} // Closes an open confirmation dialog when the filter changes.
            filter={effective}
            selected={selected}
            done={() => {
              setSelected(new Map());
              void query.refetch();
            }}
          />
        )}
      </Group>
      {hasNextPage && scanned > longSearchRecords && <SearchProgress scanned={scanned} stopped={stopped} onStop={setStopped} />}
      {query.error !== null && <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />}
      {query.isPending && <Loader aria-label="Loading" />}
      {listed !== undefined && claims.length === 0 && !hasNextPage && (
        <NoClaims filter={filter} fixed={fixed !== undefined} assignment={assignment} />
      )}
      {claims.length > 0 && (
        <ClaimsTable
          claims={claims}
          activeRow={activeRow}
          onActiveRowChange={setActiveRow}
          onOpen={({ consumer, eventId }) => onOpen({ consumer, eventId })}
          onLoadMore={hasNextPage ? loadMore : undefined}
          selected={new Set(selected.keys())}
          onSelect={canResolve ? select : undefined}
          assigneeOf={assignments.loaded ? (claim) => assignmentOf(assignments.byClaim, claim)?.assignee ?? "" : undefined}
        />
      )}
      <ClaimDrawer claimId={open} onClose={() => onOpen(null)}>
        <Link to="/events" search={{ id: open?.eventId }}>
          Show all consumers
        </Link>
      </ClaimDrawer>
    </Page>
  );
}

interface SearchProgressProps {
  readonly scanned: number;
  readonly stopped: boolean;
  readonly onStop: (stopped: boolean) => void;
}

function SearchProgress({ scanned, stopped, onStop }: SearchProgressProps): ReactNode {
  return (
    <Group gap="xs">
      <Text size="sm">
        Searched about {formatCount(scanned)} records so far. A consumer, an ID prefix or a state other than COMPLETED narrows the
        search.
      </Text>
      <Button size="xs" variant="default" onClick={() => onStop(!stopped)}>
        {stopped ? "Continue" : "Stop"}
      </Button>
    </Group>
  );
}

interface SearchProps {
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
  readonly fixed: boolean;
}

function Search({ filter, onFilter, fixed }: SearchProps): ReactNode {
  const [typed, setTyped] = useState(() => formatFilter(filter));
  const [error, setError] = useState("");
  const field = useRef<HTMLInputElement>(null);
  const navigate = useNavigate();
  useFocusOnSlash(field);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const parsed = parseFilter(typed);
    setError(parsed.ok ? "" : parsed.error);
    if ("filter" in parsed) onFilter(parsed.filter);
    if ("eventId" in parsed) void navigate({ to: "/events", search: { id: parsed.eventId } });
  };
  return (
    <form onSubmit={submit} role="search" aria-label="Claims">
      <Group align="flex-start" gap="xs">
        <TextInput
          ref={field}
          flex={1}
          miw={220}
          aria-label="Search"
          leftSection={<ListFilter size={16} />}
          placeholder={
            fixed
              ? "consumer:orders attempts:2 age:2h id:order-17"
              : "consumer:orders state:COMPLETED outcome:REJECTED age:2h id:order-17"
          }
          description="Enter an event ID to open its history, or filter as in the example. Attempts and age are minimums; id is a prefix and comes last."
          inputWrapperOrder={["input", "description", "error"]}
          error={error === "" ? undefined : error}
          value={typed}
          onChange={(event) => setTyped(event.currentTarget.value)}
        />
        <Button type="submit">Search</Button>
        {formatFilter(filter) !== "" && (
          <Button variant="default" onClick={() => onFilter(emptyFilter)}>
            Clear
          </Button>
        )}
      </Group>
    </form>
  );
}

interface NoClaimsProps {
  readonly filter: Filter;
  readonly fixed: boolean;
  readonly assignment: AssignmentFilter;
}

function NoClaims({ filter, fixed, assignment }: NoClaimsProps): ReactNode {
  if (assignment !== "all") return <Empty title={assignment === "nobody" ? "No unassigned claims" : "No assigned claims"} />;
  if (formatFilter(filter) !== "") {
    return (
      <Empty title="No matching claims" icon={SearchX}>
        IDs are case-sensitive, and expired claims are deleted.
      </Empty>
    );
  }
  if (fixed) return <Empty title="No claims are in doubt" icon={CircleCheck} />;
  return (
    <Empty title="No claims yet">
      <Text size="sm" mb="xs" ta="center">
        Set WARIFU_API_KEY to your key and claim an event:
      </Text>
      <ExampleClaim />
    </Empty>
  );
}
