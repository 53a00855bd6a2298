import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { durationFromMs, timestampFromMs } from "@bufbuild/protobuf/wkt";
import { cleanup, fireEvent, screen, waitFor } from "@testing-library/react";
import { afterEach, expect, test } from "vitest";
import { BulkActions } from "../src/claims/BulkActions";
import { ClaimActions } from "../src/claims/ClaimActions";
import { emptyFilter } from "../src/claims/filter";
import { explain } from "../src/claims/predict-decision";
import { canRetry, nextRun } from "../src/claims/progress";
import { stateBadge } from "../src/format/claim";
import { ClaimAdminService, Resolution } from "../src/gen/warifu/v1/admin_pb";
import { type ClaimRecord, ClaimRecordSchema, OnLeaseLoss, State } from "../src/gen/warifu/v1/claim_pb";
import { AttemptStatus, HistoryEntrySchema } from "../src/gen/warifu/v1/history_pb";
import { stepOf } from "../src/history/timeline-steps";
import { renderWithServer } from "./render";

afterEach(cleanup);

const now = Date.UTC(2026, 2, 1, 12);
const live = { state: State.IN_PROGRESS, leaseUntil: timestampFromMs(now + 30_000) };
const expired = { state: State.IN_PROGRESS, leaseUntil: timestampFromMs(now - 30_000) };
const scheduled = { dueIn: durationFromMs(300_000) };

function record(init: MessageInitShape<typeof ClaimRecordSchema>): ClaimRecord {
  const base = create(ClaimRecordSchema, init);
  return { ...base, consumer: "orders", eventId: "e", attempt: 3, fence: 7n };
}

const released = record({ state: State.RELEASED });
const waiting = record({ state: State.RELEASED, progress: scheduled });
const failed = record({ ...live, failed: true, progress: scheduled });

test.each<[string, ClaimRecord, string, RegExp, boolean]>([
  ["released", released, "GRANTED", /released/, false],
  ["waiting", waiting, "DEFERRED", /next run is due in 5 min/, true],
  ["given up", record({ state: State.RELEASED, progress: { givenUp: true } }), "DEFERRED", /given the event up/, true],
  ["failed", failed, "IN_PROGRESS", /has failed.*left to expire.*due in 5 min/, true],
  ["failed and due", record({ ...expired, failed: true, progress: {} }), "GRANTED", /has failed, and its lease expired/, true],
  ["crashed", record({ ...expired, progress: { crashes: 3 } }), "DEFERRED", /3 consecutive crashes/, true],
  ["running after a crash", record({ ...live, progress: { crashes: 1 } }), "IN_PROGRESS", /holds the lease.*1 crash\./, false],
])("%s: the prediction, and whether a retry is offered", (_, r, decision, text, retry) => {
  const e = explain(r, now);
  expect(e.decision).toBe(decision);
  expect(e.sentences.join(" ")).toMatch(text);
  expect(canRetry(r, now)).toBe(retry);
});

test("an event that is or will be in doubt has no next run", () => {
  const records = [waiting, { ...waiting, state: State.IN_DOUBT }, { ...failed, onLeaseLoss: OnLeaseLoss.HOLD }];
  expect(records.map(nextRun)).toEqual(["In 5 min", undefined, undefined]);
});

test("a failed attempt is not shown as running", () => {
  const entry = create(HistoryEntrySchema, { kind: { case: "attempt", value: { number: 1, status: AttemptStatus.FAILED } } });
  expect([stateBadge(failed).label, stateBadge(record(live)).label, stepOf([entry], 0).badge]).toEqual(["Failed", "In progress", "Failed"]);
});

test("a released claim with a schedule can be retried", async () => {
  const sent: unknown[] = [];
  renderWithServer(<ClaimActions record={waiting} />, (router) =>
    router.rpc(ClaimAdminService.method.resolveClaim, ({ resolution, expectedState, expectedFence }) => {
      sent.push([resolution, expectedState, expectedFence]);
      return {};
    }),
  );
  fireEvent.click(screen.getByText("Allow retry…"));
  await screen.findByText(/crashes and its retry schedule are cleared/);
  fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "fixed" } });
  fireEvent.click(screen.getByRole("button", { name: "Allow retry" }));
  await waitFor(() => expect(sent).toEqual([[Resolution.RETRY, State.RELEASED, 7n]]));
});

test.each<[string, ClaimRecord[], boolean]>([
  ["the released claims that match", [], true],
  ["a selection of waiting and failed claims", [waiting, failed], true],
  ["a selection with a claim that nothing holds back", [waiting, released], false],
])("bulk retry of %s", (_, selected, offered) => {
  const filter = { ...emptyFilter, consumer: "orders", states: [State.RELEASED] };
  const selection = new Map(selected.map((c, i) => [String(i), c]));
  renderWithServer(<BulkActions filter={filter} selected={selection} done={() => undefined} />, () => undefined);
  expect(screen.queryByText(/Retry all/) !== null).toBe(offered);
});
