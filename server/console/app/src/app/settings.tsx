import { useLocalStorage } from "@mantine/hooks";
import { createContext, use, useMemo, type ReactNode } from "react";
import { type Zone } from "../format/time";

/** Auto-refresh intervals in milliseconds. Zero pauses auto-refresh. */
export const intervals = [0, 5000, 15_000, 60_000] as const;
export type Interval = (typeof intervals)[number];

/** User preferences, kept in localStorage. They contain no tenant data. */
interface Settings {
  readonly zone: Zone;
  readonly interval: Interval;
  /** Hides each claim's result until the user reveals it. */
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

/** Query options for auto-refresh. Pausing also disables the refetch on window focus and on reconnect. */
interface RefreshOptions {
  readonly refetchInterval: number | false;
  readonly refetchOnWindowFocus: boolean;
  readonly refetchOnReconnect: boolean;
}

export function refreshOptions(interval: Interval): RefreshOptions {
  const on = interval > 0;
  return { refetchInterval: on && interval, refetchOnWindowFocus: on, refetchOnReconnect: on };
}

/** Lists with more loaded pages than this stop auto-refreshing, because a refresh costs one call per page. */
export const maxAutoRefreshPages = 5;

/** A search that examined more records than this is long, and too costly to repeat. */
export const longSearchRecords = 100_000;

/** Returns about how many records the server examined for the pages, or 0 if it does not say. */
export function scannedIn(pages: readonly unknown[]): number {
  return pages.reduce((sum: number, page) => sum + ((page as { scanned?: number } | null | undefined)?.scanned ?? 0), 0);
}

export function autoRefreshes(pages: readonly unknown[]): boolean {
  return pages.length <= maxAutoRefreshPages && scannedIn(pages) <= longSearchRecords;
}

/** Like RefreshOptions, for paginated queries. */
interface ListRefreshOptions {
  readonly refetchInterval: (query: PagedQuery) => number | false;
  readonly refetchOnWindowFocus: (query: PagedQuery) => boolean;
  readonly refetchOnReconnect: (query: PagedQuery) => boolean;
}

interface PagedQuery {
  readonly state: { readonly data?: { readonly pages: readonly unknown[] } | undefined };
}

export function listRefreshOptions(interval: Interval): ListRefreshOptions {
  const on = (query: PagedQuery): boolean => interval > 0 && autoRefreshes(query.state.data?.pages ?? []);
  return { refetchInterval: (query) => on(query) && interval, refetchOnWindowFocus: on, refetchOnReconnect: on };
}

export function useListAutoRefresh(): ListRefreshOptions {
  return listRefreshOptions(useSettings().interval);
}

export function useAutoRefresh(): RefreshOptions {
  return refreshOptions(useSettings().interval);
}
