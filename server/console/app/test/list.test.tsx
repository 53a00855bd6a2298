import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { cleanup, fireEvent, screen, waitFor } from "@testing-library/react";
import { afterEach, describe, expect, test, vi } from "vitest";
import { ClaimsView } from "../src/claims/ClaimsView";
import { emptyFilter, type Filter } from "../src/claims/filter";
import { ClaimAdminService } from "../src/gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, ClaimService, Outcome, State } from "../src/gen/warifu/v1/claim_pb";
import { renderWithServer } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({ ...(await real()), useNavigate: () => () => undefined }));

afterEach(cleanup);

describe("a list of claims", () => {
  const claim = (eventId: string): ReturnType<typeof create<typeof ClaimRecordSchema>> =>
    create(ClaimRecordSchema, {
      consumer: "orders",
      eventId,
      state: State.IN_DOUBT,
      fence: 7n,
      attempt: 1,
      claimedAt: timestampFromMs(0),
    });
  const view = (filter: Filter): React.ReactNode => (
    <ClaimsView title="Claims" intro="" filter={filter} onFilter={() => undefined} open={null} onOpen={() => undefined} />
  );

  test("follows page tokens past empty pages", async () => {
    const tokens: string[] = [];
    renderWithServer(view({ ...emptyFilter, outcomes: [Outcome.REJECTED] }), (router) => {
      router.rpc(ClaimAdminService.method.listClaims, (m) => {
        tokens.push(m.pageToken);
        const next = tokens.length < 4 ? String(tokens.length) : "";
        return { claims: tokens.length === 3 ? [claim("rare")] : [], nextPageToken: next };
      });
    });
    await waitFor(() => expect(tokens).toEqual(["", "1", "2", "3"]));
    await waitFor(() => expect(screen.getByText("1 claim")).toBeDefined());
  });

  test("shows the progress of a long search, and can stop and continue it", async () => {
    const replies: (() => void)[] = [];
    renderWithServer(view({ ...emptyFilter, attempts: 2 }), (router) => {
      router.rpc(ClaimAdminService.method.listClaims, async (m) => {
        if (m.pageToken !== "") await new Promise<void>((resolve) => replies.push(resolve));
        return { claims: [], scanned: 150_000, nextPageToken: `${m.pageToken}x` };
      });
    });
    await screen.findByText(/Searched about 150.000 records/);
    await waitFor(() => expect(replies).toHaveLength(1));
    fireEvent.click(screen.getByText("Stop"));
    replies[0]?.();
    await screen.findByText(/Searched about 300.000 records/);
    for (let i = 0; i < 10; i++) await new Promise(requestAnimationFrame);
    expect(replies).toHaveLength(1);
    fireEvent.click(screen.getByText("Continue"));
    await waitFor(() => expect(replies).toHaveLength(2));
  });

  test("requests a rejected next page once, and again only on request", async () => {
    let rejected = 0;
    renderWithServer(view(emptyFilter), (router) => {
      router.rpc(ClaimAdminService.method.listClaims, (m) => {
        if (m.pageToken === "") return { claims: [claim("first")], nextPageToken: "2" };
        if (++rejected > 5) return new Promise(() => undefined); // ends a retry loop, which would hang the test
        throw new ConnectError("too many requests", Code.ResourceExhausted);
      });
    });
    const waitTenFrames = async (): Promise<void> => {
      for (let i = 0; i < 10; i++) await new Promise(requestAnimationFrame);
    };
    await waitFor(() => expect(rejected).toBeGreaterThan(0));
    await waitTenFrames();
    expect(rejected).toBe(1);
    fireEvent.click(await screen.findByText("Try again"));
    await waitFor(() => expect(rejected).toBeGreaterThan(1));
    await waitTenFrames();
    expect(rejected).toBe(2);
  });

  test("clears the selection when the filter changes", async () => {
    const routes: Parameters<typeof renderWithServer>[1] = (router) => {
      router.rpc(ClaimAdminService.method.listClaims, (m) => ({ claims: [claim(m.consumer === "" ? "one" : "other")] }));
      router.rpc(ClaimService.method.lookup, () => ({}));
    };
    const rendered = renderWithServer(view(emptyFilter), routes);
    await screen.findByText("1 claim");
    fireEvent.keyDown(screen.getByRole("grid"), { key: "j" });
    fireEvent.keyDown(screen.getByRole("grid"), { key: "x" });
    await screen.findByText("1 claim, 1 selected");
    rendered.rerender(view({ ...emptyFilter, consumer: "orders" }));
    await waitFor(() => expect(screen.queryByText(/selected/)).toBeNull());
  });
});
