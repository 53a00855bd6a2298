import {
  createRootRoute,
  createRoute,
  createRouter,
  lazyRouteComponent,
  Navigate,
  retainSearchParams,
} from "@tanstack/react-router";
import { type ReactNode } from "react";
import { State } from "../gen/warifu/v1/claim_pb";
import { type AgeOrder, parseAgeOrder } from "../claims/age-order";
import { type AssignmentFilter, parseAssignmentFilter } from "../claims/assignments";
import { ClaimsView } from "../claims/ClaimsView";
import { type Filter, fromSearch, type Search, toSearch, invalidParams } from "../claims/filter";
import { EventView } from "../history/EventView";
import { parseSearch, stringifySearch } from "./query-string";
import { basePath } from "./server-config";
import { RequireTenant } from "../components/RequireTenant";
import { homePath } from "./navigation";
import { Shell } from "./Shell";
import { useAuth } from "./auth-context";

/** URL parameters that every route accepts. */
interface CommonSearch {
  readonly tenant?: string | undefined;
  /** Makes a platform admin act through the tenant's group bindings. */
  readonly as?: "member" | undefined;
}

/** URL parameters of a claims list. `open` and `of` are the event ID and consumer of the claim in the drawer. */
interface ClaimsSearch extends Search, CommonSearch {
  readonly open?: string | undefined;
  readonly of?: string | undefined;
}

function nonEmptyString(x: unknown): string | undefined {
  return typeof x === "string" && x !== "" ? x : undefined;
}

function claimsSearch(search: Record<string, unknown>): ClaimsSearch {
  const open = nonEmptyString(search["open"]);
  const of = nonEmptyString(search["of"]);
  const unread = nonEmptyString(search["unread"]) ?? invalidParams(search);
  return {
    ...toSearch(fromSearch(search)),
    ...(unread === "" ? {} : { unread }),
    ...(open === undefined || of === undefined ? {} : { open, of }),
  };
}

const root = createRootRoute({
  component: Shell,
  validateSearch: (search: Record<string, unknown>): CommonSearch => {
    const tenant = nonEmptyString(search["tenant"]);
    return { ...(tenant === undefined ? {} : { tenant }), ...(search["as"] === "member" ? { as: "member" } : {}) };
  },
  search: { middlewares: [retainSearchParams(["tenant", "as"])] },
  notFoundComponent: Home,
});

function Home(): ReactNode {
  return <Navigate to={homePath(useAuth().session)} replace />;
}

const index = createRoute({ getParentRoute: () => root, path: "/", component: Home });

interface EventSearch extends CommonSearch {
  readonly id?: string | undefined;
  readonly consumer?: string | undefined;
}

const events = createRoute({
  getParentRoute: () => root,
  path: "/events",
  validateSearch: (search: Record<string, unknown>): EventSearch => ({
    id: nonEmptyString(search["id"]),
    consumer: nonEmptyString(search["consumer"]),
  }),
  component: Events,
});

function Events(): ReactNode {
  const { id, consumer } = events.useSearch();
  const view = <EventView eventId={id ?? ""} consumer={consumer ?? ""} />;
  return <RequireTenant allTenants={view}>{view}</RequireTenant>;
}

const claims = createRoute({ getParentRoute: () => root, path: "/claims", validateSearch: claimsSearch, component: Claims });

function Claims(): ReactNode {
  const search = claims.useSearch();
  const navigate = claims.useNavigate();
  return (
    <RequireTenant>
      <ClaimsView
        title="Claims"
        intro="All retained claims. Select one to see its history and result."
        filter={fromSearch({ ...search })}
        ignoredParams={search.unread ?? ""}
        onFilter={(filter: Filter) => void navigate({ search: (old) => ({ tenant: old.tenant, ...toSearch(filter) }) })}
        open={search.open === undefined || search.of === undefined ? null : { consumer: search.of, eventId: search.open }}
        onOpen={(claim) => void navigate({ search: (old) => ({ ...old, open: claim?.eventId, of: claim?.consumer }) })}
      />
    </RequireTenant>
  );
}

interface InDoubtSearch extends ClaimsSearch {
  readonly whose?: AssignmentFilter | undefined;
  readonly sort?: AgeOrder | undefined;
}

const inDoubtRoute = createRoute({
  getParentRoute: () => root,
  path: "/in-doubt",
  validateSearch: (search: Record<string, unknown>): InDoubtSearch => {
    const { whose, sort, ...rest } = search;
    const assignment = parseAssignmentFilter(whose);
    return { ...claimsSearch(rest), ...(assignment === "all" ? {} : { whose: assignment }), sort: parseAgeOrder(sort) };
  },
  component: InDoubt,
  wrapInSuspense: true,
});
const inDoubtStates = [State.IN_DOUBT] as const;
const AllInDoubt = lazyRouteComponent(() => import("../platform/all-tenants-views"), "AllInDoubt");

function InDoubt(): ReactNode {
  const search = inDoubtRoute.useSearch();
  const navigate = inDoubtRoute.useNavigate();
  return (
    <RequireTenant allTenants={<AllInDoubt />}>
      <ClaimsView
        title="In doubt"
        intro="These events may or may not have been processed. They stay blocked until an operator resolves them."
        filter={fromSearch({ ...search, state: "" })}
        ignoredParams={search.unread ?? ""}
        onFilter={(filter: Filter) =>
          void navigate({
            search: (old) => ({ tenant: old.tenant, whose: old.whose, sort: old.sort, ...toSearch({ ...filter, states: [] }) }),
          })
        }
        open={search.open === undefined || search.of === undefined ? null : { consumer: search.of, eventId: search.open }}
        onOpen={(claim) => void navigate({ search: (old) => ({ ...old, open: claim?.eventId, of: claim?.consumer }) })}
        fixed={inDoubtStates}
        queue={{
          assignment: search.whose ?? "all",
          onAssignmentChange: (whose) => void navigate({ search: (old) => ({ ...old, whose: whose === "all" ? undefined : whose }) }),
          order: search.sort,
          onOrderChange: (sort) => void navigate({ search: (old) => ({ ...old, sort }) }),
        }}
      />
    </RequireTenant>
  );
}

const keys = createRoute({
  getParentRoute: () => root,
  path: "/keys",
  component: lazyRouteComponent(() => import("../keys/KeysView"), "KeysView"),
});

const groups = createRoute({
  getParentRoute: () => root,
  path: "/groups",
  component: lazyRouteComponent(() => import("../groups/GroupsView"), "GroupsView"),
});

const sessions = createRoute({
  getParentRoute: () => root,
  path: "/sessions",
  component: lazyRouteComponent(() => import("../sessions/SessionsView"), "SessionsView"),
});

interface OverviewSearch extends CommonSearch {
  readonly range?: string | undefined;
  readonly consumer?: string | undefined;
}

const overview = createRoute({
  getParentRoute: () => root,
  path: "/overview",
  validateSearch: (search: Record<string, unknown>): OverviewSearch => ({
    range: nonEmptyString(search["range"]),
    consumer: nonEmptyString(search["consumer"]),
  }),
  component: lazyRouteComponent(() => import("../overview/OverviewView"), "OverviewView"),
});

const capacity = createRoute({
  getParentRoute: () => root,
  path: "/capacity",
  component: lazyRouteComponent(() => import("../capacity/CapacityView"), "CapacityView"),
});

const playground = createRoute({
  getParentRoute: () => root,
  path: "/playground",
  component: lazyRouteComponent(() => import("../playground/PlaygroundView"), "PlaygroundView"),
});

const usage = createRoute({
  getParentRoute: () => root,
  path: "/usage",
  component: lazyRouteComponent(() => import("./lazy-routes"), "Usage"),
});

const webhook = createRoute({
  getParentRoute: () => root,
  path: "/webhook",
  component: lazyRouteComponent(() => import("../webhook/WebhookView"), "WebhookRoute"),
});

interface AuditSearch extends CommonSearch {
  readonly days?: string | undefined;
  readonly action?: string | undefined;
  readonly actor?: string | undefined;
}

const audit = createRoute({
  getParentRoute: () => root,
  path: "/audit",
  validateSearch: (search: Record<string, unknown>): AuditSearch => ({
    days: nonEmptyString(search["days"]),
    action: nonEmptyString(search["action"]),
    actor: nonEmptyString(search["actor"]),
  }),
  component: lazyRouteComponent(() => import("../audit/AuditView"), "AuditView"),
});

interface TenantsSearch extends CommonSearch {
  readonly match?: string | undefined;
  readonly status?: string | undefined;
}

const tenants = createRoute({
  getParentRoute: () => root,
  path: "/tenants",
  validateSearch: (search: Record<string, unknown>): TenantsSearch => ({
    match: nonEmptyString(search["match"]),
    status: nonEmptyString(search["status"]),
  }),
  component: lazyRouteComponent(() => import("../tenants/TenantsView"), "TenantsView"),
});

interface FindingsSearch extends CommonSearch {
  readonly show?: "resolved" | "all" | undefined;
  readonly kind?: string | undefined;
  readonly consumer?: string | undefined;
}

const findings = createRoute({
  getParentRoute: () => root,
  path: "/findings",
  validateSearch: (search: Record<string, unknown>): FindingsSearch => {
    const [show, kind, consumer] = [search["show"], nonEmptyString(search["kind"]), nonEmptyString(search["consumer"])];
    return {
      ...(show === "resolved" || show === "all" ? { show } : {}),
      ...(kind === undefined ? {} : { kind }),
      ...(consumer === undefined ? {} : { consumer }),
    };
  },
  component: lazyRouteComponent(() => import("./lazy-routes"), "Findings"),
});

interface ConsumersSearch extends CommonSearch {
  readonly name?: string | undefined;
}

const consumers = createRoute({
  getParentRoute: () => root,
  path: "/consumers",
  validateSearch: (search: Record<string, unknown>): ConsumersSearch => {
    const name = nonEmptyString(search["name"]);
    return name === undefined ? {} : { name };
  },
  component: lazyRouteComponent(() => import("./lazy-routes"), "Consumers"),
});

export const router = createRouter({
  routeTree: root.addChildren([
    index,
    overview,
    events,
    claims,
    inDoubtRoute,
    findings,
    consumers,
    keys,
    groups,
    sessions,
    usage,
    webhook,
    audit,
    tenants,
    capacity,
    playground,
  ]),
  basepath: basePath,
  parseSearch,
  stringifySearch,
  defaultPreload: false,
});

declare module "@tanstack/react-router" {
  interface Register {
    router: typeof router;
  }
}
