import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { cleanup, fireEvent, screen } from "@testing-library/react";
import { afterEach, describe, expect, test, vi } from "vitest";
import { FindingsView } from "../src/findings/FindingsView";
import { type Finding, FindingSchema, FindingState, TenantAdminService } from "../src/gen/warifu/v1/admin_pb";
import { renderWithServer } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({
  ...(await real()),
  Link: ({ children }: { children: unknown }) => children,
}));

afterEach(cleanup);

// A finding is a problem that is recorded for an operator, such as an event that ran twice.
describe("resolving all matching findings", () => {
  const finding = (id: string, kind = "reconcile.ran_twice"): Finding =>
    create(FindingSchema, { id, kind, consumer: "orders", eventId: `event ${id}`, state: FindingState.OPEN, version: 3n });

  const view = <FindingsView status="open" kind="reconcile." consumer="orders" onFilter={() => undefined} />;

  test("covers every page, and lists the findings that were skipped after a concurrent change", async () => {
    const listRequests: unknown[] = [];
    const updates: string[] = [];
    renderWithServer(view, (router) => {
      router.rpc(TenantAdminService.method.listFindings, (m) => {
        listRequests.push([m.kind, m.consumer, m.pageToken]);
        return m.pageToken === "" ? { findings: [finding("a"), finding("b")], nextPageToken: "2" } : { findings: [finding("c")] };
      });
      router.rpc(TenantAdminService.method.updateFinding, (m) => {
        if (m.id === "b") throw new ConnectError("it moved on", Code.Aborted);
        updates.push(`${m.id} ${m.change?.expectedVersion} ${m.change?.reason}`);
        return {};
      });
    });
    fireEvent.click(await screen.findByText("Resolve all that match…"));
    await screen.findByText("Resolve 3 findings");
    expect(listRequests).toContainEqual(["reconcile.", "orders", "2"]);
    fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "seen" } });
    fireEvent.click(screen.getByRole("button", { name: "Resolve all" }));
    await screen.findByText("2 resolved, 1 skipped");
    // Each update holds the finding's ID, its expected version and the reason.
    expect(updates).toEqual(["a 3 seen", "c 3 seen"]);
    expect(screen.getByText(/orders: event b/)).toBeDefined();
  });

  test("stops at an error other than a conflict, and reports how many were resolved", async () => {
    let calls = 0;
    renderWithServer(view, (router) => {
      router.rpc(TenantAdminService.method.listFindings, () => ({ findings: [finding("a"), finding("b"), finding("c")] }));
      router.rpc(TenantAdminService.method.updateFinding, () => {
        calls += 1;
        if (calls === 2) throw new ConnectError("no", Code.PermissionDenied);
        return {};
      });
    });
    fireEvent.click(await screen.findByText("Resolve all that match…"));
    await screen.findByText("Resolve 3 findings");
    fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "seen" } });
    fireEvent.click(screen.getByRole("button", { name: "Resolve all" }));
    await screen.findByText("Permission denied");
    expect(screen.getByText("1 resolved.")).toBeDefined();
    expect(calls).toBe(2);
  });
});
