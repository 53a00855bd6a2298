import { PlanStore } from "../gen/warifu/v1/plan_pb";
import { formatCount, formatBytes } from "../format/numbers-and-bytes";
import { formatMillis } from "../format/time";

/** Converts a slider position to a rate on a logarithmic scale from 1 to 1,000,000, rounded to two significant digits. */
export function rateAt(position: number): number {
  const rate = 10 ** (position / 20);
  const digits = 10 ** Math.max(0, Math.floor(Math.log10(rate)) - 1);
  return Math.round(rate / digits) * digits;
}

export const rateSteps = 120;

export const stores = [
  { label: "Embedded", store: PlanStore.EMBEDDED },
  { label: "PostgreSQL", store: PlanStore.POSTGRESQL },
  { label: "CockroachDB", store: PlanStore.COCKROACHDB },
] as const;

/** 0 stands for an unknown number. */
const clientCounts = [0, 1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000];
const factors = [1, 1.5, 2, 3, 4, 5, 7, 10];
const retentionHours = [1, 6, 12, 24, 48, 96, 168, 336, 720, 2160, 4320];
const resultSizes = [0, 64, 256, 1024, 4096, 16_384, 65_536, 262_144];
const cores = [1, 2, 4, 8, 16, 32, 64];

/**
 * The positions of the capacity planner's controls. Most are indexes into the lists above; toPlanRequest converts them
 * to values.
 */
export interface Workload {
  readonly store: number;
  readonly peak: number;
  readonly clients: number;
  readonly factor: number;
  readonly duplicates: number;
  readonly retention: number;
  readonly result: number;
  readonly cores: number;
  readonly utilization: number;
  readonly spare: number;
}

type SliderName = Exclude<keyof Workload, "store">;

export const defaultWorkload: Workload = {
  store: 0,
  peak: 60,
  clients: 0,
  factor: 3,
  duplicates: 10,
  retention: 4,
  result: 1,
  cores: 2,
  utilization: 60,
  spare: 1,
};

/** The sliders in display order. */
export const sliders: readonly { readonly name: SliderName; readonly max: number }[] = [
  { name: "peak", max: rateSteps },
  { name: "clients", max: clientCounts.length - 1 },
  { name: "factor", max: factors.length - 1 },
  { name: "duplicates", max: 90 },
  { name: "retention", max: retentionHours.length - 1 },
  { name: "result", max: resultSizes.length - 1 },
  { name: "cores", max: cores.length - 1 },
  { name: "utilization", max: 90 },
  { name: "spare", max: 5 },
];

const at = (list: readonly number[], position: number): number => list[position] ?? list[0] ?? 0;
/** The lowest CPU utilization to request, in percent. The slider goes lower, but the server rejects values below 5%. */
const minUtilization = 10;

export const sliderLabels: Readonly<Record<keyof Workload, (w: Workload) => string>> = {
  store: (w) => stores[w.store]?.label ?? "",
  peak: (w) => `Peak rate: ${formatCount(rateAt(w.peak))} claims/s`,
  clients: (w) => `Client processes: ${w.clients === 0 ? "unknown" : formatCount(at(clientCounts, w.clients))}`,
  factor: (w) => `Peak-to-average ratio: ${at(factors, w.factor)}`,
  duplicates: (w) => `Duplicate ratio: ${w.duplicates}%`,
  retention: (w) => `Retention: ${formatMillis(at(retentionHours, w.retention) * 3_600_000)}`,
  result: (w) => `Result size: ${formatBytes(at(resultSizes, w.result))}`,
  cores: (w) => `Server size: ${at(cores, w.cores)} vCPU`,
  utilization: (w) => `Peak CPU utilization: ${Math.max(minUtilization, w.utilization)}%`,
  spare: (w) => `Spare servers: ${w.spare}`,
};

export function toPlanRequest(
  w: Workload,
  measurement: Uint8Array<ArrayBuffer>,
): {
  peakPerSecond: number;
  clients: number;
  peakFactor: number;
  duplicates: number;
  retention: { seconds: bigint };
  store: PlanStore;
  resultBytes: number;
  vcpusPerReplica: number;
  utilisation: number;
  spare: number;
  measurement: Uint8Array<ArrayBuffer>;
} {
  return {
    peakPerSecond: rateAt(w.peak),
    clients: at(clientCounts, w.clients),
    peakFactor: at(factors, w.factor),
    duplicates: w.duplicates / 100,
    retention: { seconds: BigInt(at(retentionHours, w.retention) * 3600) },
    store: stores[w.store]?.store ?? PlanStore.EMBEDDED,
    resultBytes: at(resultSizes, w.result),
    vcpusPerReplica: at(cores, w.cores),
    utilisation: Math.max(minUtilization, w.utilization) / 100,
    // The embedded store has one server.
    spare: w.store === 0 ? 0 : w.spare,
    measurement,
  };
}

/** The badge colour for the origin of a figure. Extrapolated figures get a warning colour. */
export function basisColor(basis: string): string {
  switch (basis) {
    case "measured":
      return "green";
    case "given":
      return "blue";
    case "extrapolated":
      return "orange";
    default:
      return "gray";
  }
}
