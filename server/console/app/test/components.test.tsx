import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { File } from "node:buffer";
import { cleanup, fireEvent, screen, waitFor } from "@testing-library/react";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { ClaimDrawer } from "../src/claims/ClaimDrawer";
import { SignIn } from "../src/app/SignIn";
import {
  ClaimAdminService,
  Resolution,
  TenantAdminService,
  type ResolveClaimRequest,
  type RotateKeyRequest,
} from "../src/gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, ClaimService, OnLeaseLoss, Outcome, State } from "../src/gen/warifu/v1/claim_pb";
import { ErrorInfoSchema, Reason } from "../src/gen/warifu/v1/error_pb";
import { SecretDialog } from "../src/components/SecretDialog";
import { KeysView } from "../src/keys/KeysView";
import { OverviewService } from "../src/gen/warifu/v1/overview_pb";
import { ServersPanel } from "../src/platform/ServersPanel";
import { CapacityView } from "../src/capacity/CapacityView";
import { PlanService, type PlanCapacityRequest } from "../src/gen/warifu/v1/plan_pb";
import { renderWithServer, ownerSession } from "./render";

beforeEach(() => localStorage.clear());
afterEach(() => {
  cleanup();
  vi.unstubAllGlobals();
});

const hostileText = '"><img src=x onerror=alert(1)>\u202e';

// A claim in doubt has an unknown outcome, which an operator must resolve. Its fence is 2^53 + 1, which a double cannot hold.
const inDoubt = create(ClaimRecordSchema, {
  consumer: "orders",
  eventId: hostileText,
  state: State.IN_DOUBT,
  attempt: 1,
  fence: 9_007_199_254_740_993n,
  onLeaseLoss: OnLeaseLoss.HOLD,
  claimedAt: timestampFromMs(0),
});

const completed = create(ClaimRecordSchema, {
  consumer: "orders",
  eventId: hostileText,
  attempt: 1,
  state: State.COMPLETED,
  result: { outcome: Outcome.SUCCEEDED, result: new TextEncoder().encode('{"id": 12345678901234567890}') },
});

const claimId = { consumer: "orders", eventId: hostileText };

describe("the claim drawer", () => {
  test("escapes the event ID, and sends the displayed fence and state with a resolution", async () => {
    const sent: ResolveClaimRequest[] = [];
    renderWithServer(<ClaimDrawer claimId={claimId} onClose={() => undefined} />, (router) => {
      router.rpc(ClaimService.method.lookup, () => ({ record: inDoubt }));
      router.rpc(ClaimAdminService.method.resolveClaim, (request) => {
        sent.push(request);
        return { record: completed };
      });
    });
    await screen.findByText(/returns IN_DOUBT/);
    expect(document.querySelector("img")).toBeNull();
    expect(screen.getAllByText("U+202E").length).toBeGreaterThan(0);

    fireEvent.click(screen.getByText("Allow retry…"));
    const retryButton = await screen.findByRole("button", { name: "Allow retry" });
    expect(retryButton).toHaveProperty("disabled", true);
    fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "the bank has no payment" } });
    fireEvent.click(retryButton);
    await waitFor(() => expect(sent).toHaveLength(1));
    expect(sent[0]).toMatchObject({
      consumer: "orders",
      eventId: hostileText,
      resolution: Resolution.RETRY,
      expectedFence: 9_007_199_254_740_993n,
      expectedState: State.IN_DOUBT,
      reason: "the bank has no payment",
    });
  });

  test("shows large JSON numbers exactly, and hides results in privacy mode", async () => {
    renderWithServer(<ClaimDrawer claimId={claimId} onClose={() => undefined} />, (router) => {
      router.rpc(ClaimService.method.lookup, () => ({ record: completed }));
    });
    await screen.findByText("12345678901234567890");
    cleanup();
    localStorage.setItem("warifu-privacy", "true");
    renderWithServer(<ClaimDrawer claimId={claimId} onClose={() => undefined} />, (router) => {
      router.rpc(ClaimService.method.lookup, () => ({ record: completed }));
    });
    await screen.findByText(/Results are hidden/);
    expect(screen.queryByText("12345678901234567890")).toBeNull();
  });

  test("offers no resolution to a read-only key", async () => {
    renderWithServer(
      <ClaimDrawer claimId={claimId} onClose={() => undefined} />,
      (router) => router.rpc(ClaimService.method.lookup, () => ({ record: inDoubt })),
      { ...ownerSession, scopes: ["read"] },
    );
    await screen.findByText(/returns IN_DOUBT/);
    expect(screen.queryByText(/Allow retry/)).toBeNull();
  });

  test("shows a failed lookup's message, code and request ID", async () => {
    renderWithServer(<ClaimDrawer claimId={claimId} onClose={() => undefined} />, (router) => {
      router.rpc(ClaimService.method.lookup, () => {
        throw new ConnectError("this key may not read", Code.PermissionDenied, undefined, [
          { desc: ErrorInfoSchema, value: { reason: Reason.PERMISSION_DENIED, requestId: "abcd-17", notApplied: true } },
        ]);
      });
    });
    await screen.findByText("this key may not read");
    expect(screen.getByText("permission_denied")).toBeDefined();
    expect(screen.getByText(/abcd-17/)).toBeDefined();
  });
});

test("a key rotation reuses its change ID on retry, and shows the secret once", async () => {
  const sent: RotateKeyRequest[] = [];
  renderWithServer(<><KeysView /><SecretDialog /></>, (router) => {
    router.rpc(TenantAdminService.method.listKeys, () => ({ keys: [{ id: "old-key", scopes: ["claim"], version: 3n }] }));
    router.rpc(TenantAdminService.method.rotateKey, (request) => {
      sent.push(request);
      if (sent.length === 1) throw new ConnectError("away", Code.Unavailable);
      return { key: { id: "new-key" }, secret: "wf_live_secret", old: { id: "old-key" } };
    });
  });
  fireEvent.click(await screen.findByText("Rotate…"));
  fireEvent.change(await screen.findByLabelText(/Reason/), { target: { value: "yearly" } });
  fireEvent.click(screen.getByRole("button", { name: "Rotate" }));
  await screen.findByText("away");
  fireEvent.click(screen.getByRole("button", { name: "Rotate" }));
  await screen.findByText("wf_live_secret");
  expect(sent).toHaveLength(2);
  expect(sent[0]?.change?.changeId).toMatch(/^[0-9a-f-]{36}$/);
  expect(sent[1]?.change?.changeId).toBe(sent[0]?.change?.changeId);
  expect(sent[1]).toMatchObject({
    id: "old-key",
    overlap: { seconds: 86_400n },
    change: { reason: "yearly", expectedVersion: 3n },
  });
  fireEvent.click(screen.getByText("Done"));
  await waitFor(() => expect(screen.queryByText("wf_live_secret")).toBeNull());
});

test("signing in sends the trimmed key and does not store it in the browser", async () => {
  const good = JSON.stringify({ key: "wf_good" });
  const fetchMock = vi.fn((_: string, init: RequestInit) =>
    Promise.resolve(
      init.body === good ? Response.json(ownerSession) : Response.json({ message: "this key is not valid" }, { status: 401 }),
    ),
  );
  vi.stubGlobal("fetch", fetchMock);
  const signedIn = vi.fn();
  renderWithServer(<SignIn onSignedIn={signedIn} />, () => undefined);
  const field = screen.getByLabelText(/API key/);
  fireEvent.change(field, { target: { value: "wf_bad" } });
  fireEvent.click(screen.getByRole("button", { name: "Sign in" }));
  await screen.findByText("this key is not valid");
  fireEvent.change(field, { target: { value: " wf_good " } });
  fireEvent.click(screen.getByRole("button", { name: "Sign in" }));
  await waitFor(() => expect(signedIn).toHaveBeenCalledWith(ownerSession));
  expect(field).toHaveProperty("value", "");
  expect(JSON.stringify([Object.entries(localStorage), Object.entries(sessionStorage)])).not.toContain("wf_");
  expect(fetchMock).toHaveBeenCalledTimes(2);
});

describe("the capacity planner", () => {
  // A figure's basis states how it was obtained, such as by measurement or extrapolation.
  test("shows the basis of its figures, and accepts an uploaded measurement", async () => {
    const sent: PlanCapacityRequest[] = [];
    renderWithServer(<CapacityView />, (router) => {
      router.rpc(PlanService.method.planCapacity, (request) => {
        sent.push(request);
        return {
          summary: [{ name: "servers", amount: "3 × 4 vCPU" }],
          sections: [
            { name: "servers", figures: [{ name: "claim_cpu", amount: "10.8 µs", basis: "extrapolated", why: "6 + 4" }] },
          ],
          warnings: ["one server was not measured"],
          measured: "scenario calibrate",
          doubts: ["they shared a machine"],
          reference: request.measurement.length === 0,
        };
      });
    });
    await screen.findByText("3 × 4 vCPU");
    for (const text of [
      "Claim CPU",
      "extrapolated",
      "6 + 4",
      "one server was not measured",
      "scenario calibrate",
      "they shared a machine",
    ])
      expect(screen.getByText(text)).toBeDefined();
    expect(screen.getByText("Based on the built-in load test")).toBeDefined();
    const input = document.querySelector('input[type="file"]');
    if (input === null) throw new Error("the view has no file input");
    fireEvent.change(input, { target: { files: [new File(['{"points": []}'], "plan.json")] } });
    await waitFor(() => expect(new TextDecoder().decode(sent.at(-1)?.measurement)).toBe('{"points": []}'));
    expect(screen.getByText("Based on your load test")).toBeDefined();
    fireEvent.click(screen.getByText("Use the built-in test"));
    await screen.findByText("Based on the built-in load test");
  });
});

describe("the servers panel", () => {
  test("flags unresponsive servers and mixed versions, and escapes names", async () => {
    renderWithServer(<ServersPanel />, (router) => {
      router.rpc(OverviewService.method.listServers, () => ({
        servers: [
          {
            id: "server-1",
            name: "a.example",
            version: "v1",
            answers: true,
            startTime: timestampFromMs(0),
            claimsPerSecond: 2.25,
            p99Seconds: 0.004,
          },
          { id: "server-2", name: hostileText, version: "v2", silent: true, heard: { seconds: 45n } },
          { id: "server-3", draining: true },
        ],
      }));
    });
    await screen.findByText(/responded to this page/);
    expect(screen.getByRole("row", { name: /Unresponsive/ }).textContent).toContain("No heartbeat for 45 s");
    expect(screen.getByRole("row", { name: /Draining/ }).textContent).not.toContain("No heartbeat");
    expect(screen.getByText("server-3")).toBeDefined();
    expect(screen.getByText("2.3/s")).toBeDefined();
    expect(screen.getByText("4 ms")).toBeDefined();
    expect(document.querySelector("img")).toBeNull();
    expect(screen.getByText(/different versions: v1, v2/)).toBeDefined();
  });
});
