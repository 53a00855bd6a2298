import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { cleanup, fireEvent, screen } from "@testing-library/react";
import { afterEach, describe, expect, test, vi } from "vitest";
import { assignmentOf, ClaimAssignee, filterByAssignment, parseAssignmentFilter } from "../src/claims/assignments";
import { claimKey } from "../src/claims/ClaimsTable";
import { AssignmentSchema, ClaimAdminService, type Assignment } from "../src/gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, State, type ClaimRecord } from "../src/gen/warifu/v1/claim_pb";
import { renderWithServer, ownerSession } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({
  ...(await real()),
  Link: ({ children }: { children: unknown }) => children,
}));

afterEach(cleanup);

// A claim is in doubt when its lease expired with an unknown outcome. It can be assigned to the operator who will resolve it.
const claim = (eventId: string, fence = 3n, state = State.IN_DOUBT): ClaimRecord =>
  create(ClaimRecordSchema, { consumer: "bank", eventId, fence, state });
const assignment = (eventId: string, assignee: string, fence = 3n): Assignment =>
  create(AssignmentSchema, { consumer: "bank", eventId, fence, assignee });

describe("an assignment", () => {
  // The assignment of "b" is for an older fence, so only "a" counts as assigned.
  const all = new Map([assignment("a", "Ann"), assignment("b", "Bo", 2n)].map((a) => [claimKey(a), a]));

  test("applies only while the claim is in doubt under the same fence", () => {
    expect(assignmentOf(all, claim("a"))?.assignee).toBe("Ann");
    for (const other of [claim("a", 4n), claim("a", 3n, State.COMPLETED), claim("b"), claim("c")])
      expect(assignmentOf(all, other)).toBeUndefined();
  });

  test("filter selects assigned or unassigned claims, and an unknown filter selects all", () => {
    const claims = [claim("a"), claim("b"), claim("c")];
    const ids = (filter: string): string =>
      filterByAssignment(claims, all, parseAssignmentFilter(filter))
        .map((c) => c.eventId)
        .join("");
    expect(["all", "nobody", "somebody", "x"].map(ids)).toEqual(["abc", "bc", "a", "abc"]);
  });
});

describe("a claim's assignee", () => {
  const assignmentRoutes = (stored: Assignment[], requests: unknown[], error?: ConnectError) => (router: ConnectRouter) => {
    router.rpc(ClaimAdminService.method.listAssignments, () => ({ assignments: stored }));
    router.rpc(ClaimAdminService.method.assignClaim, (m) => {
      requests.push([m.consumer, m.eventId, m.expectedFence, m.assignee, m.reason]);
      if (error !== undefined) throw error;
      stored.splice(0, stored.length, ...(m.assignee === "" ? [] : [assignment(m.eventId, m.assignee)]));
      return {};
    });
  };

  test("can be set and cleared, with the expected fence and a reason", async () => {
    const requests: unknown[] = [];
    renderWithServer(
      <ClaimAssignee record={claim("a")} now={0} />, assignmentRoutes([], requests), { ...ownerSession, person: "Ann" },
    );
    await screen.findByText("Not assigned.");
    fireEvent.click(screen.getByText("Assign…"));
    expect(await screen.findByLabelText("Assignee")).toHaveProperty("value", "Ann");
    fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "on call" } });
    fireEvent.click(screen.getByRole("button", { name: "Assign" }));
    await screen.findByText(/^Assigned to .*since/);
    fireEvent.click(screen.getByText("Assign…"));
    fireEvent.change(await screen.findByLabelText(/Reason/), { target: { value: "going home" } });
    expect(screen.getByRole("button", { name: "Assign" })).toHaveProperty("disabled", true); // it is Ann already
    fireEvent.change(screen.getByLabelText("Assignee"), { target: { value: "" } });
    fireEvent.click(screen.getByRole("button", { name: "Unassign" }));
    await screen.findByText("Not assigned.");
    expect(requests).toEqual([
      ["bank", "a", 3n, "Ann", "on call"],
      ["bank", "a", 3n, "", "going home"],
    ]);
  });

  test("form keeps its input and shows the error when the claim has changed", async () => {
    const error = new ConnectError("the claim moved on", Code.Aborted);
    renderWithServer(<ClaimAssignee record={claim("a")} now={0} />, assignmentRoutes([], [], error));
    await screen.findByText("Not assigned.");
    fireEvent.click(screen.getByText("Assign…"));
    fireEvent.change(await screen.findByLabelText("Assignee"), { target: { value: "Bo" } });
    fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "r" } });
    fireEvent.click(screen.getByRole("button", { name: "Assign" }));
    await screen.findByText(/moved on/);
    expect(screen.getByLabelText("Assignee")).toHaveProperty("value", "Bo");
  });

  test("is read-only for a read-only key, and hidden unless the claim is in doubt", async () => {
    const requests: unknown[] = [];
    renderWithServer(
      <ClaimAssignee record={claim("a")} now={0} />,
      assignmentRoutes([assignment("a", "Ann")], requests),
      { ...ownerSession, scopes: ["read"] },
    );
    await screen.findByText("Ann");
    expect(screen.queryByText("Assign…")).toBeNull();
    cleanup();
    renderWithServer(<ClaimAssignee record={claim("a", 3n, State.COMPLETED)} now={0} />, assignmentRoutes([], requests));
    await new Promise((resolve) => requestAnimationFrame(resolve));
    expect(screen.queryByText(/assigned/i)).toBeNull();
  });
});
