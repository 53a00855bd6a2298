import {
  Building2,
  CircleHelp,
  Flag,
  FlaskConical,
  Gauge,
  KeyRound,
  LayoutDashboard,
  List,
  type LucideIcon,
  MonitorSmartphone,
  PieChart,
  ScrollText,
  Users,
  Webhook,
  Workflow,
} from "lucide-react";
import { hasScope, type Scope, type Session } from "../api/session";

interface NavItem {
  readonly path:
    | "/overview"
    | "/claims"
    | "/in-doubt"
    | "/findings"
    | "/consumers"
    | "/keys"
    | "/groups"
    | "/sessions"
    | "/usage"
    | "/webhook"
    | "/audit"
    | "/tenants"
    | "/playground"
    | "/capacity";
  readonly label: string;
  readonly scope: Scope;
  readonly group: "Monitor" | "Manage" | "Tools";
  readonly icon: LucideIcon;
}

const navItems: readonly NavItem[] = [
  { path: "/overview", label: "Overview", scope: "read", group: "Monitor", icon: LayoutDashboard },
  { path: "/claims", label: "Claims", scope: "read", group: "Monitor", icon: List },
  { path: "/in-doubt", label: "In doubt", scope: "read", group: "Monitor", icon: CircleHelp },
  { path: "/findings", label: "Findings", scope: "admin:tenant", group: "Monitor", icon: Flag },
  { path: "/consumers", label: "Consumers", scope: "admin:tenant", group: "Manage", icon: Workflow },
  { path: "/keys", label: "API keys", scope: "admin:tenant", group: "Manage", icon: KeyRound },
  { path: "/groups", label: "Groups", scope: "admin:tenant", group: "Manage", icon: Users },
  { path: "/sessions", label: "Sessions", scope: "admin:tenant", group: "Manage", icon: MonitorSmartphone },
  { path: "/usage", label: "Usage", scope: "admin:tenant", group: "Manage", icon: PieChart },
  { path: "/webhook", label: "Webhook", scope: "admin:tenant", group: "Manage", icon: Webhook },
  { path: "/audit", label: "Audit log", scope: "admin:tenant", group: "Manage", icon: ScrollText },
  { path: "/tenants", label: "Tenants", scope: "admin:platform", group: "Manage", icon: Building2 },
  { path: "/capacity", label: "Capacity", scope: "read", group: "Tools", icon: Gauge },
  { path: "/playground", label: "Playground", scope: "claim", group: "Tools", icon: FlaskConical },
];

/** The views that a session may open. A platform admin key may open the overview without the read scope. */
export function navItemsFor(session: Session): readonly NavItem[] {
  return navItems.filter((item) => hasScope(session, item.scope) || (item.path === "/overview" && hasScope(session, "admin:platform")));
}

/** The first page of a session: the overview, or else the first view that its key may open. */
export function homePath(session: Session): NavItem["path"] {
  return navItemsFor(session)[0]?.path ?? "/overview";
}
