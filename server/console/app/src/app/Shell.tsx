import { Anchor, AppShell, Burger, Group, NavLink, Text, useMantineColorScheme } from "@mantine/core";
import { useDisclosure } from "@mantine/hooks";
import { Spotlight, type SpotlightActionData } from "@mantine/spotlight";
import { Link, Outlet, useNavigate, useRouterState } from "@tanstack/react-router";
import { Fragment, useCallback, type ReactNode } from "react";
import { EventSearch } from "../history/EventSearch";
import { InstallationBanners } from "../platform/InstallationBanners";
import { Logo } from "../components/Logo";
import { AccountMenu, RefreshMenu } from "./header-menus";
import { navItemsFor } from "./navigation";
import { useSettings } from "./settings";
import classes from "./Shell.module.css";
import { ShortcutsDialog, useShortcut, useListShortcuts } from "./shortcuts";
import { TenantPicker } from "../components/TenantPicker";
import { TenantSwitcher } from "./tenant-switching";
import { useAuth } from "./auth-context";

/** The header, navigation and dialogs around every view. */
export function Shell(): ReactNode {
  const { session, tenant } = useAuth();
  const [navOpen, { toggle, close }] = useDisclosure(false);
  const [shortcutsOpen, shortcutsDialog] = useDisclosure(false);
  const { interval, setInterval } = useSettings();
  useShortcut("?", shortcutsDialog.open);
  useShortcut(
    "p",
    useCallback(() => setInterval(interval === 0 ? 15_000 : 0), [interval, setInterval]),
  );
  useListShortcuts();
  return (
    <AppShell
      header={{ height: { base: 100, sm: 56 } }}
      navbar={{ width: 208, breakpoint: "sm", collapsed: { mobile: !navOpen } }}
      padding={{ base: "md", sm: "lg" }}
    >
      <Anchor href="#content" className="skip">
        Skip to content
      </Anchor>
      <AppShell.Header className={classes["header"] ?? ""}>
        <Group wrap="nowrap" gap="xs" miw={0}>
          <Burger opened={navOpen} onClick={toggle} hiddenFrom="sm" size="sm" aria-label="Navigation" aria-expanded={navOpen} />
          <Logo />
          {session.platform ? <TenantPicker /> : <TenantSwitcher />}
        </Group>
        <div className={classes["search"]}>
          <EventSearch onSearch={close} />
        </div>
        <Group wrap="nowrap" gap="xs" justify="flex-end">
          <RefreshMenu />
          <AccountMenu openShortcuts={shortcutsDialog.open} />
        </Group>
      </AppShell.Header>
      <AppShell.Navbar className={classes["navbar"] ?? ""}>
        <Navigation onNavigate={close} />
        <Text size="xs" c="dimmed" mt="auto" px="sm" pt="md" truncate flex="none">
          {session.version}
        </Text>
      </AppShell.Navbar>
      <AppShell.Main id="content" tabIndex={-1} className={classes["main"] ?? ""}>
        <InstallationBanners />
        {/* Remount the view when the tenant changes, so that selections and open dialogs do not carry over. */}
        <Fragment key={tenant}>
          <Outlet />
        </Fragment>
      </AppShell.Main>
      <CommandPalette openShortcuts={shortcutsDialog.open} />
      <ShortcutsDialog opened={shortcutsOpen} close={shortcutsDialog.close} />
    </AppShell>
  );
}

function Navigation({ onNavigate }: { readonly onNavigate: () => void }): ReactNode {
  const { session } = useAuth();
  const pathname = useRouterState({ select: (state) => state.location.pathname });
  return navItemsFor(session).map((item, i, all) => (
    <Fragment key={item.path}>
      {item.group !== all[i - 1]?.group && <div className={classes["group"]}>{item.group}</div>}
      <NavLink
        className={classes["link"] ?? ""}
        label={item.label}
        leftSection={<item.icon size={17} />}
        active={pathname.startsWith(item.path)}
        aria-current={pathname.startsWith(item.path) ? "page" : undefined}
        onClick={onNavigate}
        renderRoot={(props: object) => <Link to={item.path} {...props} />}
      />
    </Fragment>
  ));
}

function CommandPalette({ openShortcuts }: { readonly openShortcuts: () => void }): ReactNode {
  const { session, signOut } = useAuth();
  const navigate = useNavigate();
  const { interval, setInterval, hideResults, setHideResults } = useSettings();
  const { toggleColorScheme } = useMantineColorScheme();
  const commands: SpotlightActionData[] = [
    {
      id: "pause",
      label: interval === 0 ? "Resume auto-refresh" : "Pause auto-refresh",
      onClick: () => setInterval(interval === 0 ? 15_000 : 0),
    },
    { id: "privacy", label: hideResults ? "Show results" : "Hide results", onClick: () => setHideResults(!hideResults) },
    { id: "scheme", label: "Toggle dark mode", onClick: toggleColorScheme },
    { id: "keys", label: "Keyboard shortcuts", onClick: openShortcuts },
    { id: "out", label: "Sign out", onClick: signOut },
  ];
  const actions: SpotlightActionData[] = [
    ...navItemsFor(session).map((item) => ({
      id: item.path,
      label: item.label,
      leftSection: <item.icon size={16} />,
      onClick: () => void navigate({ to: item.path }),
    })),
    ...commands,
  ];
  return (
    <Spotlight
      actions={actions}
      shortcut="mod + K"
      nothingFound="No matching command"
      highlightQuery
      searchProps={{ placeholder: "Go to a page or run a command", "aria-label": "Command" }}
    />
  );
}
