import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { durationFromMs, timestampFromMs } from "@bufbuild/protobuf/wkt";
import { cleanup, fireEvent, screen, waitFor } from "@testing-library/react";
import { afterEach, expect, test } from "vitest";
import { BulkActions } from "../src/claims/BulkActions";
import { ClaimActions } from "../src/claims/ClaimActions";
import { ClaimSteps } from "../src/claims/ClaimSteps";
import { emptyFilter } from "../src/claims/filter";
import { explain } from "../src/claims/predict-decision";
import { nextRun } from "../src/claims/progress";
import { ClaimAdminService, Resolution } from "../src/gen/warifu/v1/admin_pb";
import { type ClaimRecord, ClaimRecordSchema, OnLeaseLoss, State, StepStatus } from "../src/gen/warifu/v1/claim_pb";
import { ownerSession, renderWithServer } from "./render";

afterEach(cleanup);

const now = Date.UTC(2026, 2, 1, 12);
const [before, after] = [timestampFromMs(now - 30_000), timestampFromMs(now + 30_000)];
const reserve = { name: "reserve", status: StepStatus.FINISHED };
const charge = { name: "charge", status: StepStatus.STARTED };

function record(init: MessageInitShape<typeof ClaimRecordSchema>): ClaimRecord {
  return { ...create(ClaimRecordSchema, init), consumer: "orders", eventId: "e", fence: 7n, onLeaseLoss: OnLeaseLoss.REGRANT };
}

const inDoubt = record({ state: State.IN_DOUBT, steps: [reserve, charge] });
const running = record({ state: State.IN_PROGRESS, leaseUntil: after, steps: [charge] });
const button = (name: string): HTMLButtonElement => screen.getByRole("button", { name });

function type(label: RegExp, value: string): void {
  fireEvent.change(screen.getByLabelText(label), { target: { value } });
}

test.each<[string, ClaimRecord, string, RegExp]>([
  ["an open step", inDoubt, "IN_DOUBT", /Step “charge” may or may not/],
  ["a running step", running, "IN_PROGRESS", /While a step is open/],
  ["an open step whose lease has expired", { ...running, leaseUntil: before }, "IN_DOUBT", /While a step is open/],
  ["finished steps", record({ state: State.RELEASED, expiresAt: after, steps: [reserve] }), "GRANTED", /skips the finished steps/],
  ["finished steps at the expiry", record({ state: State.RELEASED, expiresAt: before, steps: [reserve] }), "IN_DOUBT", /expiry/],
  ["finished steps in doubt", record({ state: State.IN_DOUBT, steps: [reserve] }), "IN_DOUBT", /half done/],
])("the prediction under REGRANT for %s", (_, r, decision, text) => {
  const e = explain(r, now);
  expect(e.decision).toBe(decision);
  expect(e.sentences.join(" ")).toMatch(text);
});

test("a failed attempt with an open step has no next run", () => {
  const failed = record({ state: State.IN_PROGRESS, failed: true, progress: { dueIn: durationFromMs(1000) }, steps: [charge] });
  expect(nextRun(failed)).toBeUndefined();
});

test.each<[string, Resolution, string, string]>([
  ["Resolve step", Resolution.RESOLVE_STEP, "charge", '"ch_81"'],
  ["Correct result", Resolution.CORRECT_STEP, "reserve", "9007199254740993"],
  ["Retry step", Resolution.RETRY_STEP, "charge", ""],
])("%s sends the step, and only JSON as its result", async (label, resolution, step, result) => {
  const sent: unknown[] = [];
  renderWithServer(<ClaimSteps record={inDoubt} now={now} />, (router) =>
    router.rpc(ClaimAdminService.method.resolveClaim, (m) => {
      sent.push([m.resolution, m.step, new TextDecoder().decode(m.stepResult), m.expectedFence]);
      return {};
    }),
  );
  fireEvent.click(button(`${label}…`));
  type(/Reason/, "checked");
  if (result !== "") {
    type(/^Result/, "ch_81");
    expect(button(label).disabled).toBe(true);
    type(/^Result/, result);
  }
  fireEvent.click(button(label));
  await waitFor(() => expect(sent).toEqual([[resolution, step, result, 7n]]));
});

test.each([
  ["while a worker runs", running, ownerSession],
  ["once the event is completed", { ...inDoubt, state: State.COMPLETED }, ownerSession],
  ["without the scope", inDoubt, { ...ownerSession, scopes: ownerSession.scopes.filter((s) => s !== "resolve") }],
])("steps are shown without actions %s", (_, r, session) => {
  renderWithServer(<ClaimSteps record={r} now={now} />, () => undefined, session);
  expect([screen.queryAllByText("charge").length, screen.queryAllByRole("button").length]).toEqual([1, 0]);
});

const bulk = <BulkActions filter={{ ...emptyFilter, consumer: "orders" }} selected={new Map()} done={() => undefined} />;

test.each([
  ["Mark as completed", <ClaimActions key="one" record={inDoubt} />],
  ["Resolve all", bulk],
])("%s needs a confirmation to skip steps", async (label, view) => {
  const sent: boolean[] = [];
  renderWithServer(view, (router) => {
    router.rpc(ClaimAdminService.method.resolveClaim, ({ skipSteps }) => {
      sent.push(skipSteps);
      return {};
    });
    router.rpc(ClaimAdminService.method.resolveClaims, ({ dryRun, skipSteps }) => {
      if (!dryRun) sent.push(skipSteps);
      return { matched: 1, halfDone: 1, claims: [{ eventId: "e", fence: 7n, state: State.IN_DOUBT }] };
    });
  });
  fireEvent.click(screen.getByText(new RegExp(label)));
  const confirmation = await screen.findByLabelText("Skip the remaining steps");
  type(/Reason/, "cancelled by hand");
  expect(button(label).disabled).toBe(true);
  fireEvent.click(confirmation);
  fireEvent.click(button(label));
  await waitFor(() => expect(sent).toEqual([true]));
});
