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
  readonly privacy: boolean;
  readonly setZone: (zone: Zone) => void;
  readonly setInterval: (interval: Interval) => void;
  readonly setPrivacy: (on: boolean) => void;
}

const SettingsContext = createContext<Settings | null>(null);

export function SettingsProvider({ children }: { readonly children: ReactNode }): ReactNode {
  const [zone, setZone] = useLocalStorage<Zone>({ key: "warifu-zone", defaultValue: "local", getInitialValueInEffect: false });
  const [interval, setInterval] = useLocalStorage<Interval>({
    key: "warifu-refresh",
    defaultValue: 15_000,
    getInitialValueInEffect: false,
  });
  const [privacy, setPrivacy] = useLocalStorage<boolean>({
    key: "warifu-privacy",
    defaultValue: false,
    getInitialValueInEffect: false,
  });
  const value = useMemo(
    () => ({ zone, interval, privacy, setZone, setInterval, setPrivacy }),
    [zone, interval, privacy, setZone, setInterval, setPrivacy],
  );
  return <SettingsContext value={value}>{children}</SettingsContext>;
}

export function useSettings(): Settings {
  const settings = use(SettingsContext);
  if (settings === null) throw new Error("useSettings needs a SettingsProvider");
  return settings;
}

/** What a query does by itself. Paused is paused: also when the window or the network comes back. */
interface Live {
  readonly refetchInterval: number | false;
  readonly refetchOnWindowFocus: boolean;
  readonly refetchOnReconnect: boolean;
}

export function live(interval: Interval): Live {
  const on = interval > 0;
  return { refetchInterval: on && interval, refetchOnWindowFocus: on, refetchOnReconnect: on };
}

/** How many pages of a list are asked for again by themselves: each is a call of its own. */
export const livePagesMax = 5;

/** What a list does by itself: long ones wait to be asked, or every refresh would be hundreds of calls. */
interface LiveList {
  readonly refetchInterval: (query: Paged) => number | false;
  readonly refetchOnWindowFocus: (query: Paged) => boolean;
  readonly refetchOnReconnect: (query: Paged) => boolean;
}

interface Paged {
  readonly state: { readonly data?: { readonly pages: readonly unknown[] } | undefined };
}

export function liveList(interval: Interval): LiveList {
  const on = (query: Paged): boolean => interval > 0 && (query.state.data?.pages.length ?? 0) <= livePagesMax;
  return { refetchInterval: (query) => on(query) && interval, refetchOnWindowFocus: on, refetchOnReconnect: on };
}

export function useLiveList(): LiveList {
  return liveList(useSettings().interval);
}

export function useLive(): Live {
  return live(useSettings().interval);
}
