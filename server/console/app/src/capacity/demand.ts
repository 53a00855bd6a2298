import { PlanStore } from "../gen/warifu/v1/plan_pb";
import { count, size } from "../words/bytes";
import { span } from "../words/time";

/** Rates on a slider that goes from 1 to a million: each place is as far from the next in ratio. */
export function rateAt(place: number): number {
  const rate = 10 ** (place / 20);
  const digits = 10 ** Math.max(0, Math.floor(Math.log10(rate)) - 1);
  return Math.round(rate / digits) * digits;
}

export const places = 120;

export const stores = [
  { label: "Embedded", store: PlanStore.EMBEDDED },
  { label: "PostgreSQL", store: PlanStore.POSTGRESQL },
  { label: "CockroachDB", store: PlanStore.COCKROACHDB },
] as const;

const factors = [1, 1.5, 2, 3, 4, 5, 7, 10];
const hours = [1, 6, 12, 24, 48, 96, 168, 336, 720, 2160, 4320];
const results = [0, 64, 256, 1024, 4096, 16_384, 65_536, 262_144];
const cores = [1, 2, 4, 8, 16, 32, 64];

/** Where the sliders stand. */
export interface Wanted {
  readonly store: number;
  readonly peak: number;
  readonly factor: number;
  readonly duplicates: number;
  readonly kept: number;
  readonly result: number;
  readonly cores: number;
  readonly busy: number;
  readonly spare: number;
}

type LeverName = Exclude<keyof Wanted, "store">;

export const start: Wanted = { store: 0, peak: 60, factor: 3, duplicates: 10, kept: 4, result: 1, cores: 2, busy: 60, spare: 1 };

/** The sliders, in their order. */
export const levers: readonly { readonly name: LeverName; readonly max: number }[] = [
  { name: "peak", max: places },
  { name: "factor", max: factors.length - 1 },
  { name: "duplicates", max: 90 },
  { name: "kept", max: hours.length - 1 },
  { name: "result", max: results.length - 1 },
  { name: "cores", max: cores.length - 1 },
  { name: "busy", max: 90 },
  { name: "spare", max: 5 },
];

const at = (list: readonly number[], place: number): number => list[place] ?? list[0] ?? 0;
/** Less than that no plan takes. */
const busyLeast = 10;

export const words: Readonly<Record<keyof Wanted, (w: Wanted) => string>> = {
  store: (w) => stores[w.store]?.label ?? "",
  peak: (w) => `Peak rate: ${count(rateAt(w.peak))} claims/s`,
  factor: (w) => `Peak-to-average ratio: ${at(factors, w.factor)}`,
  duplicates: (w) => `Duplicate ratio: ${w.duplicates}%`,
  kept: (w) => `Retention: ${span(at(hours, w.kept) * 3_600_000)}`,
  result: (w) => `Result size: ${size(at(results, w.result))}`,
  cores: (w) => `Server size: ${at(cores, w.cores)} vCPU`,
  busy: (w) => `Peak CPU utilization: ${Math.max(busyLeast, w.busy)}%`,
  spare: (w) => `Spare servers: ${w.spare}`,
};

/** The request that the sliders stand for. */
export function asked(
  w: Wanted,
  measurement: Uint8Array<ArrayBuffer>,
): {
  peakPerSecond: number;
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
    peakFactor: at(factors, w.factor),
    duplicates: w.duplicates / 100,
    retention: { seconds: BigInt(at(hours, w.kept) * 3600) },
    store: stores[w.store]?.store ?? PlanStore.EMBEDDED,
    resultBytes: at(results, w.result),
    vcpusPerReplica: at(cores, w.cores),
    utilisation: Math.max(busyLeast, w.busy) / 100,
    // The embedded store has one server.
    spare: w.store === 0 ? 0 : w.spare,
    measurement,
  };
}

/** What is sure is calm; what was not measured stands out. */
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
