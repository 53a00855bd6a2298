import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { cleanup, fireEvent, screen } from "@testing-library/react";
import { afterEach, describe, expect, test, vi } from "vitest";
import { assignmentOf, ClaimAssignee, filterByAssignment, parseAssignmentFilter } from "../src/claims/assignments";
import { claimKey } from "../src/claims/ClaimsTable";
import { AssignmentSchema, ClaimAdminService, type Assignment } from "../src/gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, State, type ClaimRecord } from "../src/gen/warifu/v1/claim_pb";
import { draw, owner } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({
  ...(await real()),
  Link: ({ children }: { children: unknown }) => children,
}));

afterEach(cleanup);

const claim = (eventId: string, fence = 3n, state = State.IN_DOUBT): ClaimRecord =>
  create(ClaimRecordSchema, { consumer: "bank", eventId, fence, state });
const taken = (eventId: string, assignee: string, fence = 3n): Assignment =>
  create(AssignmentSchema, { consumer: "bank", eventId, fence, assignee });

describe("an assignment", () => {
  const all = new Map([taken("a", "Ann"), taken("b", "Bo", 2n)].map((a) => [claimKey(a), a]));

  test("is for the grant that was in doubt, and for no later one", () => {
    expect(assignmentOf(all, claim("a"))?.assignee).toBe("Ann");
    for (const other of [claim("a", 4n), claim("a", 3n, State.COMPLETED), claim("b"), claim("c")])
      expect(assignmentOf(all, other)).toBeUndefined();
  });

  test("says which claims are shown", () => {
    const claims = [claim("a"), claim("b"), claim("c")];
    const ids = (whose: string): string =>
      filterByAssignment(claims, all, parseAssignmentFilter(whose))
        .map((c) => c.eventId)
        .join("");
    expect(["all", "nobody", "somebody", "x"].map(ids)).toEqual(["abc", "bc", "a", "abc"]);
  });
});

describe("who looks after a claim", () => {
  const kept = (mine: Assignment[], asked: unknown[], fault?: ConnectError) => (router: ConnectRouter) => {
    router.rpc(ClaimAdminService.method.listAssignments, () => ({ assignments: mine }));
    router.rpc(ClaimAdminService.method.assignClaim, (m) => {
      asked.push([m.consumer, m.eventId, m.expectedFence, m.assignee, m.reason]);
      if (fault !== undefined) throw fault;
      mine.splice(0, mine.length, ...(m.assignee === "" ? [] : [taken(m.eventId, m.assignee)]));
      return {};
    });
  };

  test("is said, changed, and taken back", async () => {
    const asked: unknown[] = [];
    draw(<ClaimAssignee record={claim("a")} now={0} />, kept([], asked), { ...owner, person: "Ann" });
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
    expect(asked).toEqual([
      ["bank", "a", 3n, "Ann", "on call"],
      ["bank", "a", 3n, "", "going home"],
    ]);
  });

  test("is not changed for a claim that moved on", async () => {
    const fault = new ConnectError("the claim moved on", Code.Aborted);
    draw(<ClaimAssignee record={claim("a")} now={0} />, kept([], [], fault));
    await screen.findByText("Not assigned.");
    fireEvent.click(screen.getByText("Assign…"));
    fireEvent.change(await screen.findByLabelText("Assignee"), { target: { value: "Bo" } });
    fireEvent.change(screen.getByLabelText(/Reason/), { target: { value: "r" } });
    fireEvent.click(screen.getByRole("button", { name: "Assign" }));
    await screen.findByText(/moved on/);
    expect(screen.getByLabelText("Assignee")).toHaveProperty("value", "Bo");
  });

  test("is only looked at with a key that may not decide, and is no matter of other states", async () => {
    const asked: unknown[] = [];
    draw(<ClaimAssignee record={claim("a")} now={0} />, kept([taken("a", "Ann")], asked), { ...owner, scopes: ["read"] });
    await screen.findByText("Ann");
    expect(screen.queryByText("Assign…")).toBeNull();
    cleanup();
    draw(<ClaimAssignee record={claim("a", 3n, State.COMPLETED)} now={0} />, kept([], asked));
    await new Promise((resolve) => requestAnimationFrame(resolve));
    expect(screen.queryByText(/assigned/i)).toBeNull();
  });
});
