import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Client, createClient, createRouterTransport } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { ActivityService, type GetTrafficResponse, GetTrafficResponseSchema, TenantTrafficSchema } from "../src/gen/warifu/v1/activity_pb";
import { ClaimService, Decision, Status } from "../src/gen/warifu/v1/claim_pb";
import { type DecisionCount, DecisionCountSchema, GetOverviewResponseSchema } from "../src/gen/warifu/v1/overview_pb";
import { TenantSchema, TenantState } from "../src/gen/warifu/v1/platform_pb";
import { stepLabel, timeTicks } from "../src/overview/time-axis";
import { shortlist } from "../src/overview/PanelTable";
import { activeSeconds, describeObserved, formatRate, formatRatio, parseRange, summarize, timeline } from "../src/overview/traffic";
import { falsePositives, latencyTimeline, readings } from "../src/platform/server-metrics";
import { tenantRows } from "../src/platform/tenant-rows";
import { claim, complete } from "../src/playground/simulated-worker";
import { readMonth, recentMonths, usageCsv } from "../src/usage/monthly-report";

// A client in observe mode runs every handler, and only reports what would have been decided.
test("observed duplicates are not counted as prevented", () => {
  const counts = { granted: 5n, observed_duplicate: 4n, observed_mismatch: 1n };
  const totals = Object.entries(counts).map(([decision, count]) => ({ decision, count }));
  expect(summarize(totals)).toMatchObject({ claims: 10, duplicates: 0, problems: 1 });
  expect(describeObserved(totals)).toMatch(/^4 deliveries would have been a duplicate, and 1 delivery would have been a mismatch\./);
  expect(describeObserved([{ decision: "duplicate", count: 1n }])).toBeUndefined();
});

const minute = 60_000;
const start = Date.UTC(2026, 2, 2, 12);

/** An hour of traffic in 60 steps, which ends 30 s into the last. `granted` maps a step's index to its count. */
function hourOf(granted: Readonly<Record<number, bigint>>, endMs = 59.5 * minute): GetTrafficResponse {
  return create(GetTrafficResponseSchema, {
    startTime: timestampFromMs(start),
    endTime: timestampFromMs(start + endMs),
    step: { seconds: 60n },
    steps: 60,
    series: [{ decision: "granted", counts: Array.from({ length: 60 }, (_, i) => granted[i] ?? 0n) }],
  });
}

const totalsOf = (counts: Readonly<Record<string, bigint>>): DecisionCount[] =>
  Object.entries(counts).map(([decision, count]) => create(DecisionCountSchema, { decision, count }));

describe("traffic", () => {
  test("the summary counts every claim, and leaves failures out of the duplicate ratio", () => {
    const totals = totalsOf({ granted: 9n, duplicate: 5n, in_progress: 2n, mismatch: 1n, too_old: 2n, in_doubt: 1n, failed: 4n });
    // The problems are mismatch, too_old, in_doubt and failed: 1 + 2 + 1 + 4. The ratio is 5 of the 20 claims that did not fail.
    expect(summarize(totals)).toEqual({ claims: 24, granted: 9, duplicates: 5, problems: 8, duplicateRatio: 0.25 });
    expect(summarize(totalsOf({ failed: 1n })).duplicateRatio).toBeUndefined();
  });

  test("a chart starts at the first claim, but keeps 15 steps", () => {
    expect(timeline(hourOf({ 0: 1n })).points).toHaveLength(60);
    expect(timeline(hourOf({ 20: 7n, 59: 1n })).points[0]).toEqual({ time: start + 20 * minute, values: { granted: 7 } });
    expect(timeline(hourOf({ 59: 1n })).points).toHaveLength(15);
    expect(timeline(hourOf({})).points).toHaveLength(60);
  });

  test("the time before the first claim does not dilute a rate", () => {
    // The time runs from the start of the first step with claims, and is at least 10 s.
    expect(activeSeconds(hourOf({ 59: 300n }))).toBe(30);
    expect(activeSeconds(hourOf({ 57: 1n }))).toBe(150);
    expect(activeSeconds(hourOf({ 59: 300n }, 59 * minute))).toBe(10);
  });

  test("small and large values are not rounded to nothing or everything", () => {
    expect([0, 0.001, 0.0333, 9.99, 1234.5].map(formatRate)).toEqual(["0/s", "<0.01/s", "0.03/s", "10/s", "1,235/s"]);
    expect([undefined, 0, 1e-6, 0.256, 0.99999, 1].map(formatRatio)).toEqual(["–", "0%", "<0.1%", "25.6%", ">99.9%", "100%"]);
  });

  test("an unknown range in the URL falls back to an hour", () => {
    expect(["30d", "2y", "constructor", undefined].map(parseRange)).toEqual(["30d", "1h", "1h", "1h"]);
  });

  test("a shortened table keeps a bounded number of notable rows", () => {
    // The first two rows stay, followed by up to two notable (here, even) ones.
    expect(shortlist([1, 2, 3, 4, 5, 6, 7, 8], 2, (n) => n % 2 === 0)).toEqual([1, 2, 4, 6]);
  });
});

describe("times", () => {
  const ticks = (steps: number, stepMs: number): string[] => [
    ...timeTicks(
      Array.from({ length: steps }, (_, i) => start + i * stepMs),
      stepMs,
      "UTC",
    ).values(),
  ];

  test("ticks fall on round times, and midnight shows the date", () => {
    expect(ticks(60, minute)).toEqual(["12:00", "12:10", "12:20", "12:30", "12:40", "12:50"]);
    expect(ticks(96, 15 * minute)).toEqual(["12:00", "16:00", "20:00", "Mar 3", "04:00", "08:00"]);
    expect(ticks(120, 360 * minute)).toEqual(["Mar 3", "Mar 8", "Mar 13", "Mar 18", "Mar 23", "Mar 28"]);
  });

  test("a tooltip names its whole step", () => {
    expect(stepLabel(start, 5 * minute, "UTC")).toBe("Mar 2, 12:00 – 12:05 UTC");
    expect(stepLabel(start + 10_000, 10_000, "UTC")).toBe("Mar 2, 12:00:10 UTC");
  });
});

describe("the platform home", () => {
  test("lists idle tenants after busy ones, and ignores a deleted tenant whose name was reused", () => {
    const tenants = [
      { name: "zeta", state: TenantState.ACTIVE },
      { name: "zeta", state: TenantState.DELETED },
      { name: "gone", state: TenantState.DELETED },
      { name: "beta", state: TenantState.SUSPENDED },
    ].map((t) => create(TenantSchema, t));
    const rows = tenantRows([create(TenantTrafficSchema, { tenant: "zeta" })], tenants);
    expect(rows.map((r) => [r.name, r.state])).toEqual([
      ["zeta", TenantState.ACTIVE],
      ["beta", TenantState.SUSPENDED],
    ]);
  });

  test("a step without calls is a gap in the latency chart", () => {
    const overview = { until: timestampFromMs(start), step: { seconds: 10n }, p50Seconds: [0.001, 0], p99Seconds: [0.004, 0] };
    expect(latencyTimeline(create(GetOverviewResponseSchema, overview)).points).toEqual([
      { time: start - 20_000, values: { p50: 1, p99: 4 } },
      { time: start - 10_000, values: {} },
    ]);
  });
});

describe("monthly usage", () => {
  const paged = (next: (token: string) => string): Client<typeof ActivityService> =>
    createClient(
      ActivityService,
      createRouterTransport((router) => {
        router.rpc(ActivityService.method.listMonthlyUsage, ({ month, pageToken }) => ({
          tenants: [{ tenant: `${month}/${pageToken}` }],
          nextPageToken: next(pageToken),
        }));
      }),
    );

  test("months go back across a year, from the last day of a long month", () => {
    expect(recentMonths(Date.UTC(2026, 2, 31, 23), 4).map((m) => m.value)).toEqual(["2026-03", "2026-02", "2026-01", "2025-12"]);
  });

  test("the CSV has exact counts and no formulas", () => {
    const tenants = [
      create(TenantTrafficSchema, { tenant: "-A1", totals: totalsOf({ granted: 9_007_199_254_740_993n, too_old: 2n }) }),
      create(TenantTrafficSchema, {
        tenantId: 7n,
        deleted: true,
        peakStoredBytes: 512n,
        totals: totalsOf({ quota_exceeded: 3n }),
      }),
    ];
    expect(usageCsv("2026-03", tenants).split("\r\n")).toEqual([
      "month,tenant,claims,granted,duplicate,in_progress,attempt_ended,mismatch,too_old,in_doubt,unprotected,failed,quota_exceeded,peak_stored_bytes,tenant_id,deleted",
      `2026-03,"'-A1",9007199254740995,9007199254740993,0,0,0,0,2,0,0,0,0,0,0,false`,
      "2026-03,,3,0,0,0,0,0,0,0,0,0,3,512,7,true",
      "",
    ]);
  });

  test("an export reads every page, or fails", async () => {
    const twoPages = paged((token) => (token === "" ? "b" : ""));
    expect((await readMonth(twoPages, "2026-03")).map((t) => t.tenant)).toEqual(["2026-03/", "2026-03/b"]);
    const endless = paged(() => "more");
    await expect(readMonth(endless, "2026-03")).rejects.toThrow();
  });
});

describe("health", () => {
  const flaggedLabels = (metrics: Record<string, number>): string[] =>
    readings(new Map(Object.entries(metrics)))
      .filter((r) => r.bad)
      .map((r) => r.label);

  test("healthy metrics raise no flag", () => {
    const healthy = {
      ready: 1,
      store_up: 1,
      breaker_state: 0,
      rpc_slots: 100,
      rpc_slots_used: 10,
      rpc_queued: 0,
      sweep_lag_seconds: 10,
    };
    expect(flaggedLabels(healthy)).toEqual([]);
    expect(readings(new Map(Object.entries(healthy)))).toHaveLength(6);
  });

  test.each([
    [{ store_up: 0 }, "Store connection"],
    [{ rpc_slots: 100, rpc_slots_used: 95 }, "Concurrent requests"],
    [{ sweep_lag_seconds: 7200 }, "Sweep lag"],
    [{ unprotected_runs: 1 }, "Unprotected runs since start"],
    [{ filter_fill_ratio: 0.9 }, "Filter fill"],
  ])("%j is flagged", (metrics, label) => {
    expect(flaggedLabels(metrics)).toEqual([label]);
  });

  // Of 100 lookups of absent keys, the Bloom filter ruled out 99.
  test("false positives are measured against negatives", () => {
    expect(
      falsePositives(
        new Map([
          ["filter_skipped_reads", 99],
          ["filter_false_positives", 1],
        ]),
      ),
    ).toBe(0.01);
    expect(falsePositives(new Map())).toBeUndefined();
  });
});

describe("the playground", () => {
  const scenario = { consumer: "sandbox", eventId: "e", leaseSeconds: 60 };
  const server = (decision: Decision, status: Status): ReturnType<typeof createClient<typeof ClaimService>> =>
    createClient(
      ClaimService,
      createRouterTransport((router) => {
        router.rpc(ClaimService.method.claim, (request) => ({
          decision,
          ...(decision === Decision.GRANTED ? { grant: { fence: 7n } } : {}),
          ...(decision === Decision.DUPLICATE ? { result: { result: new TextEncoder().encode(`of ${request.eventId}`) } } : {}),
        }));
        router.rpc(ClaimService.method.complete, (request) => ({ status: request.fence === 7n ? status : Status.STALE }));
      }),
    );

  test("a grant can be completed", async () => {
    const claims = server(Decision.GRANTED, Status.OK);
    const { step: move, attempt } = await claim(claims, scenario, "worker A", "x");
    expect(move.response).toBe("GRANTED, fence 7");
    expect(attempt?.fence).toBe(7n);
    if (attempt === undefined) throw new Error("expected a granted attempt");
    expect((await complete(claims, scenario, attempt, "r")).response).toBe("OK");
    expect((await complete(claims, scenario, { ...attempt, fence: 6n }, "r")).explanation).toContain("result is ignored");
  });

  test("a duplicate shows the stored result, and has no attempt to complete", async () => {
    const { step: move, attempt } = await claim(server(Decision.DUPLICATE, Status.OK), scenario, "worker B", "x");
    expect(move.response).toBe("DUPLICATE, with the result “of e”");
    expect(attempt).toBeUndefined();
  });
});
