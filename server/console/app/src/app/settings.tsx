import { useLocalStorage } from "@mantine/hooks";
import { createContext, use, useMemo, type ReactNode } from "react";
import { type Zone } from "../words/time";

/** How often what is shown is asked for again, in milliseconds; 0: it is not. */
export const intervals = [0, 5000, 15_000, 60_000] as const;
export type Interval = (typeof intervals)[number];

/** What somebody has chosen for this browser. None of it is data of a tenant. */
interface Settings {
  readonly zone: Zone;
  readonly interval: Interval;
  /** Results are hidden until each is asked for. */
  readonly hideResults: boolean;
  readonly setZone: (zone: Zone) => void;
  readonly setInterval: (interval: Interval) => void;
  readonly setHideResults: (on: boolean) => void;
}

const SettingsContext = createContext<Settings | null>(null);

export function SettingsProvider({ children }: { readonly children: ReactNode }): ReactNode {
  const [zone, setZone] = useLocalStorage<Zone>({ key: "warifu-zone", defaultValue: "local", getInitialValueInEffect: false });
  const [interval, setInterval] = useLocalStorage<Interval>({
    key: "warifu-refresh",
    defaultValue: 15_000,
    getInitialValueInEffect: false,
  });
  const [hideResults, setHideResults] = useLocalStorage<boolean>({
    key: "warifu-privacy",
    defaultValue: false,
    getInitialValueInEffect: false,
  });
  const value = useMemo(
    () => ({ zone, interval, hideResults, setZone, setInterval, setHideResults }),
    [zone, interval, hideResults, setZone, setInterval, setHideResults],
  );
  return <SettingsContext value={value}>{children}</SettingsContext>;
}

export function useSettings(): Settings {
  const settings = use(SettingsContext);
  if (settings === null) throw new Error("useSettings needs a SettingsProvider");
  return settings;
}

/** What a query does by itself. Paused is paused: also when the window or the network comes back. */
interface RefreshOptions {
  readonly refetchInterval: number | false;
  readonly refetchOnWindowFocus: boolean;
  readonly refetchOnReconnect: boolean;
}

export function refreshOptions(interval: Interval): RefreshOptions {
  const on = interval > 0;
  return { refetchInterval: on && interval, refetchOnWindowFocus: on, refetchOnReconnect: on };
}

/** How many pages of a list are asked for again by themselves: each is a call of its own. */
export const maxAutoRefreshPages = 5;

/** What a list does by itself: long ones wait to be asked, or every refresh would be hundreds of calls. */
interface ListRefreshOptions {
  readonly refetchInterval: (query: PagedQuery) => number | false;
  readonly refetchOnWindowFocus: (query: PagedQuery) => boolean;
  readonly refetchOnReconnect: (query: PagedQuery) => boolean;
}

interface PagedQuery {
  readonly state: { readonly data?: { readonly pages: readonly unknown[] } | undefined };
}

export function listRefreshOptions(interval: Interval): ListRefreshOptions {
  const on = (query: PagedQuery): boolean => interval > 0 && (query.state.data?.pages.length ?? 0) <= maxAutoRefreshPages;
  return { refetchInterval: (query) => on(query) && interval, refetchOnWindowFocus: on, refetchOnReconnect: on };
}

export function useListAutoRefresh(): ListRefreshOptions {
  return listRefreshOptions(useSettings().interval);
}

export function useAutoRefresh(): RefreshOptions {
  return refreshOptions(useSettings().interval);
}
