import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { Notifications } from "@mantine/notifications";
import { cleanup, fireEvent, screen, waitFor } from "@testing-library/react";
import { type ReactNode } from "react";
import { afterEach, expect, test } from "vitest";
import { BulkActions } from "../src/claims/BulkActions";
import { emptyFilter } from "../src/claims/filter";
import { ClaimAdminService } from "../src/gen/warifu/v1/admin_pb";
import { type ClaimRecord, ClaimRecordSchema, State } from "../src/gen/warifu/v1/claim_pb";
import { renderWithServer } from "./render";

afterEach(cleanup);

const inDoubt = (count: number): ClaimRecord[] =>
  Array.from({ length: count }, (_, i) =>
    create(ClaimRecordSchema, { consumer: "bank", eventId: `e${i}`, fence: BigInt(i + 1), state: State.IN_DOUBT }),
  );

const versionOf = ({ eventId, fence, state }: Pick<ClaimRecord, "eventId" | "fence" | "state">) => ({ eventId, fence, state });

/** Opens "Retry all" and types a reason. Each change waits until the test settles its entry in `responses`. */
async function openRetry(matching: ClaimRecord[], selected: readonly ClaimRecord[] = []) {
  const sent: ReturnType<typeof versionOf>[] = [];
  const responses: { resolve: () => void; reject: (error: Error) => void }[] = [];
  const view = (shown: boolean): ReactNode => (
    <>
      <Notifications />
      {shown && (
        <BulkActions
          filter={{ ...emptyFilter, consumer: "bank" }}
          selected={new Map(selected.map((c) => [c.eventId, c]))}
          done={() => undefined}
        />
      )}
    </>
  );
  const { rerender } = renderWithServer(view(true), (router) =>
    router.rpc(ClaimAdminService.method.resolveClaims, async ({ dryRun, claims }) => {
      if (dryRun) return { matched: matching.length, claims: matching.map(versionOf) };
      sent.push(...claims.map(versionOf));
      await new Promise<void>((resolve, reject) => responses.push({ resolve, reject }));
      return { changed: claims.length };
    }),
  );
  fireEvent.click(screen.getByText(/Retry all/));
  fireEvent.change(await screen.findByLabelText(/Reason/), { target: { value: "checked" } });
  const response = async (n: number) => {
    await waitFor(() => expect(responses.length).toBeGreaterThan(n));
    return responses[n];
  };
  return { sent, response, leavePage: () => rerender(view(false)) };
}

const click = (name: string, detail = 1): boolean => fireEvent.click(screen.getByRole("button", { name }), { detail });

test("only the counted claims are sent, although more match by then", async () => {
  const matching = inDoubt(14);
  const { sent, response } = await openRetry(matching);
  matching.push(...inDoubt(19).slice(14));
  click("Retry all");
  (await response(0))?.resolve();
  await screen.findByText("14 changed.");
  expect(sent).toEqual(inDoubt(14).map(versionOf));
});

test("neither a double-click nor Escape stops the action", async () => {
  const { sent, response } = await openRetry([], inDoubt(150));
  click("Retry all");
  click("Stop", 2);
  fireEvent.keyDown(screen.getByRole("dialog"), { key: "Escape" });
  (await response(0))?.resolve();
  (await response(1))?.resolve();
  await screen.findByText("150 changed.");
  expect(sent).toHaveLength(150);
});

test("Stop says what was done", async () => {
  const { response } = await openRetry([], inDoubt(150));
  click("Retry all");
  click("Stop");
  (await response(0))?.resolve();
  await screen.findByText("100 changed. Stopped before the other 50.");
});

test("leaving the page says what was done", async () => {
  const { response, leavePage } = await openRetry([], inDoubt(150));
  click("Retry all");
  leavePage();
  (await response(0))?.resolve();
  await screen.findByText("100 changed. Stopped before the other 50.");
});

test("an error says what was done", async () => {
  const { response } = await openRetry([], inDoubt(150));
  click("Retry all");
  (await response(0))?.resolve();
  (await response(1))?.reject(new ConnectError("no response", Code.Unavailable));
  await screen.findByText(/100 changed. Some of the other 50 may have changed/);
});
