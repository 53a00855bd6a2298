import { create, fromJson, type MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { cleanup, screen } from "@testing-library/react";
import { afterEach, expect, test, vi } from "vitest";
import { keyNameOf } from "../src/audit/key-names";
import { ClaimAdminService } from "../src/gen/warifu/v1/admin_pb";
import { Decision } from "../src/gen/warifu/v1/claim_pb";
import { AttemptStatus, HistoryEntrySchema, HistoryService, OperatorVerb } from "../src/gen/warifu/v1/history_pb";
import { EventView } from "../src/history/EventView";
import { pagesMax } from "../src/history/useHistories";
import { stepOf } from "../src/history/timeline-steps";
import { renderWithServer } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({
  ...(await real()),
  Link: ({ children }: { children: unknown }) => children,
}));

afterEach(cleanup);

type Entry = MessageInitShape<typeof HistoryEntrySchema>;
const attempt = (number: number, status: AttemptStatus): Entry => ({ kind: { case: "attempt", value: { number, status } } });
const deliveries = (decision: Decision): Entry => ({ kind: { case: "deliveries", value: { decision, count: 1200n } } });
const retry: Entry = { kind: { case: "operatorAction", value: { verb: OperatorVerb.RETRY } } };
const expired = attempt(1, AttemptStatus.LEASE_EXPIRED);
const lastStep = (...all: Entry[]): ReturnType<typeof stepOf> =>
  stepOf(
    all.map((entry) => create(HistoryEntrySchema, entry)),
    all.length - 1,
  );

test.each([
  // Columns: name, the earlier entries, the number of the new attempt, and whether it is shown as a takeover.
  ["an expired lease", [expired], 2, true],
  ["an expired lease and deferred deliveries", [expired, deliveries(Decision.IN_PROGRESS)], 2, true],
  ["an operator's retry", [expired, retry], 2, false],
  ["a release", [attempt(1, AttemptStatus.RELEASED)], 2, false],
  ["dropped entries", [expired], 9, false],
])("an attempt is shown as a takeover only if an expired lease led to it: after %s", (_, before, number, want) => {
  expect(lastStep(...before, attempt(number, AttemptStatus.SUCCEEDED)).note.includes("Took over")).toBe(want);
});

test("entries from a newer server get neutral labels", () => {
  const unknown = fromJson(HistoryEntrySchema, { deliveries: { decision: 99, count: "1200" } });
  expect(lastStep(unknown)).toMatchObject({ title: "1,200 deliveries not granted", badge: "Unknown" });
  expect(lastStep({}).badge).toBe("Unknown");
});

test("the page follows page tokens past empty pages, and flags incomplete histories", async () => {
  renderWithServer(<EventView eventId="e" consumer="" />, (router) =>
    router.rpc(HistoryService.method.explainEvent, ({ pageToken }) => {
      if (pageToken === "") return { histories: [{ consumer: "first", truncated: true }], nextPageToken: "empty" };
      if (pageToken === "empty") return { nextPageToken: "last", deliveriesDroppedUntil: timestampFromMs(0) };
      return { histories: [{ consumer: "second", partial: true }] };
    }),
  );
  expect((await screen.findByLabelText("first")).textContent).toContain("Truncated history");
  expect(screen.getByLabelText("second").textContent).toContain("Partial history");
  expect(screen.getByText("Some deliveries may be missing")).toBeDefined();
  expect(screen.queryByText("Not all consumers were searched")).toBeNull();
});

test("a search that never reaches the last page stops with a warning", async () => {
  let requests = 0;
  renderWithServer(<EventView eventId="e" consumer="" />, (router) =>
    router.rpc(HistoryService.method.explainEvent, () => ({ nextPageToken: String(++requests) })),
  );
  await screen.findByText("Not all consumers were searched");
  expect(requests).toBe(pagesMax);
});

test("a search by reference reports endless pages and shows no claim", async () => {
  const page = { nextPageToken: "more" };
  renderWithServer(<EventView eventId="key" consumer="" />, (router) =>
    router.rpc(HistoryService.method.explainEvent, () => ({})).rpc(ClaimAdminService.method.listClaims, () => page),
  );
  await screen.findByText("Not all unfinished claims were searched for this reference");
  await screen.findByText("No history for this event ID");
});

test("an audit actor is named by its key, with or without a person", () => {
  const names = new Map([["k1", "deploy"]]);
  expect(["k1", "k1 (ann@example.com)", "k2", "warifu dev"].map((a) => keyNameOf(names, a))).toEqual(["deploy", "deploy", "", ""]);
});

// Of three duplicates, `observedCount` came from clients in observe mode, which run the handler regardless.
test.each([
  [3n, "3 deliveries would have been suppressed"],
  [1n, "2 deliveries suppressed, and 1 delivery would have been suppressed"],
])("%d observed deliveries are not shown as suppressed", (observedCount, title) => {
  const step = lastStep({ kind: { case: "deliveries", value: { decision: Decision.DUPLICATE, count: 3n, observedCount } } });
  expect(step).toMatchObject({ title, note: "In observe mode, the handler ran anyway." });
});
