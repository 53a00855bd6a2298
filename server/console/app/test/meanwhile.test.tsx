// What happens while somebody is in the middle of something: the address, the record or the network changes.
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { onlineManager, useQueryClient } from "@tanstack/react-query";
import { cleanup, fireEvent, screen, waitFor } from "@testing-library/react";
import { type ReactNode } from "react";
import { afterEach, expect, test, vi } from "vitest";
import { TenantPicker } from "../src/components/TenantPicker";
import { ClaimActions } from "../src/claims/ClaimActions";
import { ClaimsView, type ClaimsViewProps } from "../src/claims/ClaimsView";
import { ClaimDrawer } from "../src/claims/ClaimDrawer";
import { explain } from "../src/claims/predict-decision";
import { emptyFilter } from "../src/claims/filter";
import { SavedViews } from "../src/claims/SavedViews";
import { ClaimAdminService } from "../src/gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, ClaimService, State } from "../src/gen/warifu/v1/claim_pb";
import { PlatformAdminService } from "../src/gen/warifu/v1/platform_pb";
import { draw, owner } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({ ...(await real()), useNavigate: () => () => undefined }));

afterEach(() => {
  cleanup();
  localStorage.clear();
  onlineManager.setOnline(true);
});

const nothing = (): void => undefined;
const refuse = (): never => {
  throw new ConnectError("no answer", Code.Internal);
};
const record = create(ClaimRecordSchema, { consumer: "bank", eventId: "a", fence: 3n, state: State.IN_DOUBT });
const bank = { ...emptyFilter, consumer: "bank" };
const list = (props: Partial<ClaimsViewProps>): ReactNode => (
  <ClaimsView title="t" intro="" filter={bank} onFilter={nothing} open={null} onOpen={nothing} {...props} />
);

function Refresh(): ReactNode {
  const queries = useQueryClient();
  return <button onClick={() => void queries.refetchQueries()}>refresh</button>;
}

async function begin(button: string): Promise<void> {
  await waitFor(() => expect(screen.getByText(button).closest("button")).toHaveProperty("disabled", false));
  fireEvent.click(screen.getByText(button));
  fireEvent.change(await screen.findByLabelText(/Reason/), { target: { value: "looked it up" } });
}

test("a count is not confirmed for another filter, as the browser's Back brings one", async () => {
  const { rerender } = draw(list({ filter: { ...bank, prefix: "test-" } }), (router) => {
    router.rpc(ClaimAdminService.method.listClaims, () => ({}));
    router.rpc(ClaimAdminService.method.resolveClaims, () => ({ matched: 2 }));
  });
  await begin("Forget all that match…");
  rerender(list({}));
  expect(screen.queryByRole("button", { name: "Forget all" })).toBeNull();
});

test("without a network a decision fails, and does not wait to be sent later", async () => {
  onlineManager.setOnline(false);
  draw(<ClaimActions record={record} done={nothing} />, (router) => router.rpc(ClaimAdminService.method.resolveClaim, refuse));
  await begin("Allow retry…");
  fireEvent.click(screen.getByRole("button", { name: "Allow retry" }));
  await screen.findByText("no answer");
});

test("without a network a list says so", async () => {
  onlineManager.setOnline(false);
  draw(list({}), (router) => router.rpc(ClaimAdminService.method.listClaims, refuse));
  await screen.findByText("no answer");
});

test.each(["Assign…", "Forget…"])("the form of %s stays when its record goes and calls fail", async (button) => {
  let [gone, failing] = [false, false];
  const view = (
    <>
      <Refresh />
      <ClaimDrawer claimId={record} onClose={nothing} />
    </>
  );
  draw(view, (router) => {
    router.rpc(ClaimService.method.lookup, () => (gone ? {} : { record }));
    router.rpc(ClaimAdminService.method.listAssignments, () => (failing ? refuse() : {}));
  });
  await begin(button);
  failing = true;
  fireEvent.click(screen.getByText("refresh"));
  await screen.findByText("no answer");
  gone = true;
  fireEvent.click(screen.getByText("refresh"));
  await screen.findByText("No record");
  expect(screen.getByLabelText(/Reason/)).toHaveProperty("value", "looked it up");
});

test("nothing is said of who looks after claims while that is not known", async () => {
  draw(list({ queue: { assignment: "somebody", onAssignmentChange: nothing, order: undefined, onOrderChange: () => undefined } }), (router) => {
    router.rpc(ClaimAdminService.method.listClaims, () => ({ claims: [record] }));
    router.rpc(ClaimAdminService.method.listAssignments, refuse);
  });
  await screen.findByText("no answer");
  await waitFor(() => expect(screen.queryByLabelText("Loading")).toBeNull());
  expect(screen.queryByText("No assigned claims")).toBeNull();
});

test("a result whose file cannot be read says so", async () => {
  draw(<ClaimActions record={record} done={nothing} />, nothing);
  await begin("Mark as completed…");
  const file = Object.assign(new File([], "result"), { arrayBuffer: () => Promise.reject(new Error("it was moved")) });
  fireEvent.change(document.querySelector("input[type=file]") ?? document, { target: { files: [file] } });
  fireEvent.click(screen.getByRole("button", { name: "Mark as completed" }));
  await screen.findByText("it was moved");
});

test("an ID that no field takes is typed as it is shown", async () => {
  draw(<ClaimActions record={{ ...record, eventId: "a\nb" }} done={nothing} />, nothing);
  await begin("Forget…");
  for (const [value, disabled] of Object.entries({ ab: true, "aU+000Ab": false })) {
    fireEvent.change(screen.getByLabelText(/Type the event ID/), { target: { value } });
    expect(screen.getByRole("button", { name: "Forget" })).toHaveProperty("disabled", disabled);
  }
});

test("kept views are those of one tenant", () => {
  const views = <SavedViews filter={bank} onFilter={nothing} />;
  draw(views, nothing);
  fireEvent.click(screen.getByText("Save view…"));
  fireEvent.change(screen.getByLabelText("View name"), { target: { value: "ours" } });
  fireEvent.click(screen.getByText("Save"));
  for (const [tenant, shown] of Object.entries({ other: 0, [owner.tenant]: 1 })) {
    cleanup();
    draw(views, nothing, { ...owner, tenant });
    expect(screen.queryAllByText("ours")).toHaveLength(shown);
  }
});

test("tenants beyond the first page can be chosen", async () => {
  draw(<TenantPicker />, (router) =>
    router.rpc(PlatformAdminService.method.listTenants, ({ pageToken }) =>
      pageToken === "" ? { tenants: [{ name: "acme" }], nextPageToken: "more" } : { tenants: [{ name: "zenith" }] },
    ),
  );
  fireEvent.click(screen.getByPlaceholderText("Select tenant"));
  await screen.findByText("zenith");
});

test("from its expiry on a completed event is no duplicate, swept or not", () => {
  const completed = { ...record, state: State.COMPLETED, expiresAt: timestampFromMs(1000) };
  expect([999, 1000].map((now) => explain(completed, now).decision)).toEqual(["DUPLICATE", "GRANTED"]);
});
