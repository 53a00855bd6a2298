// Tests the console when the URL, the record or the network changes while a user is in the middle of an action.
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
import { renderWithServer, ownerSession } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({ ...(await real()), useNavigate: () => () => undefined }));

afterEach(() => {
  cleanup();
  localStorage.clear();
  onlineManager.setOnline(true);
});

const noop = (): void => undefined;
const failRpc = (): never => {
  throw new ConnectError("no answer", Code.Internal);
};
const record = create(ClaimRecordSchema, { consumer: "bank", eventId: "a", fence: 3n, state: State.IN_DOUBT });
const bank = { ...emptyFilter, consumer: "bank" };
const list = (props: Partial<ClaimsViewProps>): ReactNode => (
  <ClaimsView title="t" intro="" filter={bank} onFilter={noop} open={null} onOpen={noop} {...props} />
);

function Refresh(): ReactNode {
  const queries = useQueryClient();
  return <button onClick={() => void queries.refetchQueries()}>refresh</button>;
}

async function openFormWithReason(button: string): Promise<void> {
  await waitFor(() => expect(screen.getByText(button).closest("button")).toHaveProperty("disabled", false));
  fireEvent.click(screen.getByText(button));
  fireEvent.change(await screen.findByLabelText(/Reason/), { target: { value: "looked it up" } });
}

test("a bulk confirmation closes when the filter changes, as with the browser's Back button", async () => {
  const { rerender } = renderWithServer(list({ filter: { ...bank, prefix: "test-" } }), (router) => {
    router.rpc(ClaimAdminService.method.listClaims, () => ({}));
    router.rpc(ClaimAdminService.method.resolveClaims, () => ({ matched: 1, claims: [{ eventId: "a" }] }));
  });
  await openFormWithReason("Forget all that match…");
  rerender(list({}));
  expect(screen.queryByRole("button", { name: "Forget all" })).toBeNull();
});

test("a resolution fails while offline, instead of being queued", async () => {
  onlineManager.setOnline(false);
  renderWithServer(
    <ClaimActions record={record} done={noop} />, (router) => router.rpc(ClaimAdminService.method.resolveClaim, failRpc),
  );
  await openFormWithReason("Allow retry…");
  fireEvent.click(screen.getByRole("button", { name: "Allow retry" }));
  await screen.findByText("no answer");
});

test("a list shows an error while offline", async () => {
  onlineManager.setOnline(false);
  renderWithServer(list({}), (router) => router.rpc(ClaimAdminService.method.listClaims, failRpc));
  await screen.findByText("no answer");
});

test.each(["Assign…", "Forget…"])("the %s form keeps its input when refreshes fail and the record disappears", async (button) => {
  let [gone, failing] = [false, false];
  const view = (
    <>
      <Refresh />
      <ClaimDrawer claimId={record} onClose={noop} />
    </>
  );
  renderWithServer(view, (router) => {
    router.rpc(ClaimService.method.lookup, () => (gone ? {} : { record }));
    router.rpc(ClaimAdminService.method.listAssignments, () => (failing ? failRpc() : {}));
  });
  await openFormWithReason(button);
  failing = true;
  fireEvent.click(screen.getByText("refresh"));
  await screen.findByText("no answer");
  gone = true;
  fireEvent.click(screen.getByText("refresh"));
  await screen.findByText("No record");
  expect(screen.getByLabelText(/Reason/)).toHaveProperty("value", "looked it up");
});

test("the queue does not report zero assigned claims when assignments fail to load", async () => {
  renderWithServer(list({
    queue: { assignment: "somebody", onAssignmentChange: noop, order: undefined, onOrderChange: () => undefined },
  }), (router) => {
    router.rpc(ClaimAdminService.method.listClaims, () => ({ claims: [record] }));
    router.rpc(ClaimAdminService.method.listAssignments, failRpc);
  });
  await screen.findByText("no answer");
  await waitFor(() => expect(screen.queryByLabelText("Loading")).toBeNull());
  expect(screen.queryByText("No assigned claims")).toBeNull();
});

test("an unreadable result file shows an error", async () => {
  renderWithServer(<ClaimActions record={record} done={noop} />, noop);
  await openFormWithReason("Mark as completed…");
  const file = Object.assign(new File([], "result"), { arrayBuffer: () => Promise.reject(new Error("it was moved")) });
  fireEvent.change(document.querySelector("input[type=file]") ?? document, { target: { files: [file] } });
  fireEvent.click(screen.getByRole("button", { name: "Mark as completed" }));
  await screen.findByText("it was moved");
});

test("an event ID with a control character is confirmed by typing its escaped form", async () => {
  renderWithServer(<ClaimActions record={{ ...record, eventId: "a\nb" }} done={noop} />, noop);
  await openFormWithReason("Forget…");
  for (const [value, disabled] of Object.entries({ ab: true, "aU+000Ab": false })) {
    fireEvent.change(screen.getByLabelText(/Type the event ID/), { target: { value } });
    expect(screen.getByRole("button", { name: "Forget" })).toHaveProperty("disabled", disabled);
  }
});

test("saved views are separate for each tenant", () => {
  const views = <SavedViews filter={bank} onFilter={noop} />;
  renderWithServer(views, noop);
  fireEvent.click(screen.getByText("Save view…"));
  fireEvent.change(screen.getByLabelText("View name"), { target: { value: "ours" } });
  fireEvent.click(screen.getByText("Save"));
  for (const [tenant, shown] of Object.entries({ other: 0, [ownerSession.tenant]: 1 })) {
    cleanup();
    renderWithServer(views, noop, { ...ownerSession, tenant });
    expect(screen.queryAllByText("ours")).toHaveLength(shown);
  }
});

test("tenants beyond the first page can be chosen", async () => {
  renderWithServer(<TenantPicker />, (router) =>
    router.rpc(PlatformAdminService.method.listTenants, ({ pageToken }) =>
      pageToken === "" ? { tenants: [{ name: "acme" }], nextPageToken: "more" } : { tenants: [{ name: "zenith" }] },
    ),
  );
  fireEvent.click(screen.getByPlaceholderText("Select tenant"));
  await screen.findByText("zenith");
});

test("a completed event is explained as GRANTED from its expiry, even before a sweep", () => {
  const completed = { ...record, state: State.COMPLETED, expiresAt: timestampFromMs(1000) };
  expect([999, 1000].map((now) => explain(completed, now).decision)).toEqual(["DUPLICATE", "GRANTED"]);
});
