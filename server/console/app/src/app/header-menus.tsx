import { ActionIcon, Button, Menu, Text, useMantineColorScheme } from "@mantine/core";
import { spotlight } from "@mantine/spotlight";
import { Command, Keyboard, LogOut, Pause, RefreshCw, UserRound } from "lucide-react";
import { type ReactNode } from "react";
import { formatTimeOfDay, formatMillis } from "../format/time";
import { type Interval, intervals, useSettings } from "./settings";
import { MemberToggle } from "./tenant-switching";
import { useAuth } from "./auth-context";

const intervalLabels: Readonly<Record<Interval, string>> = { 0: "Paused", 5000: "5 s", 15_000: "15 s", 60_000: "1 min" };

export function RefreshMenu(): ReactNode {
  const { interval, setInterval } = useSettings();
  return (
    <Menu position="bottom-end" width={160}>
      <Menu.Target>
        <Button variant="default" h={34} px={8} aria-label={`Auto-refresh: ${intervalLabels[interval]}`}>
          {interval === 0 ? <Pause size={16} /> : <RefreshCw size={16} />}
          <Text span size="sm" ml={6} visibleFrom="sm">
            {intervalLabels[interval]}
          </Text>
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        <Menu.Label>Auto-refresh</Menu.Label>
        <Menu.RadioGroup value={String(interval)} onChange={(v) => setInterval(intervals.find((i) => String(i) === v) ?? 0)}>
          {intervals.map((i) => (
            <Menu.RadioItem key={i} value={String(i)} closeMenuOnClick>
              {intervalLabels[i]}
            </Menu.RadioItem>
          ))}
        </Menu.RadioGroup>
      </Menu.Dropdown>
    </Menu>
  );
}

export function AccountMenu({ openShortcuts }: { readonly openShortcuts: () => void }): ReactNode {
  const { session, signOut } = useAuth();
  const { zone, setZone, hideResults, setHideResults } = useSettings();
  const { colorScheme, setColorScheme } = useMantineColorScheme();
  return (
    <Menu position="bottom-end" width={280}>
      <Menu.Target>
        <ActionIcon variant="default" size={34} aria-label="Account and preferences">
          <UserRound size={17} />
        </ActionIcon>
      </Menu.Target>
      <Menu.Dropdown>
        <Menu.Label fw={400}>
          Signed in as {session.person !== "" && `${session.name ?? session.person}, `}
          {session.role}
          {session.keyId !== "" && `, with key ${session.keyId}`}. The session ends at{" "}
          {formatTimeOfDay(Date.parse(session.expiresAt), zone)}, or after {formatMillis(session.idleSeconds * 1000)} of
          inactivity.
        </Menu.Label>
        <MemberToggle />
        <Menu.Divider />
        <Menu.CheckboxItem checked={zone === "UTC"} onChange={(on) => setZone(on ? "UTC" : "local")}>
          Show times in UTC
        </Menu.CheckboxItem>
        <Menu.CheckboxItem checked={hideResults} onChange={setHideResults}>
          Hide results
        </Menu.CheckboxItem>
        <Menu.Divider />
        <Menu.Label>Theme</Menu.Label>
        <Menu.RadioGroup value={colorScheme} onChange={(s) => setColorScheme(s === "light" || s === "dark" ? s : "auto")}>
          <Menu.RadioItem value="auto">System</Menu.RadioItem>
          <Menu.RadioItem value="light">Light</Menu.RadioItem>
          <Menu.RadioItem value="dark">Dark</Menu.RadioItem>
        </Menu.RadioGroup>
        <Menu.Divider />
        <Menu.Item leftSection={<Command size={14} />} onClick={spotlight.open}>
          Command palette
        </Menu.Item>
        <Menu.Item leftSection={<Keyboard size={14} />} onClick={openShortcuts}>
          Keyboard shortcuts
        </Menu.Item>
        <Menu.Item leftSection={<LogOut size={14} />} onClick={signOut}>
          Sign out
        </Menu.Item>
      </Menu.Dropdown>
    </Menu>
  );
}
