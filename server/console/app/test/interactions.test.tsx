import { create } from "@bufbuild/protobuf";
import { createClient, createRouterTransport } from "@connectrpc/connect";
import { cleanup, fireEvent, renderHook, screen } from "@testing-library/react";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { parseSearch, stringifySearch } from "../src/app/query-string";
import { endSession, newQueryClient } from "../src/app/App";
import { ChangeForm } from "../src/components/ChangeForm";
import { useChangeId } from "../src/api/change-metadata";
import { listRefreshOptions, maxAutoRefreshPages, useSettings } from "../src/app/settings";
import { listRow, useListShortcuts } from "../src/app/shortcuts";
import { fetchAllEntries as everyEntry } from "../src/audit/export";
import { rowOf } from "../src/claims/ClaimsView";
import { emptyFilter, invalidParams } from "../src/claims/filter";
import { ClaimResult } from "../src/claims/ClaimResult";
import { statesFor } from "../src/claims/bulk-requests";
import { differences, draftOf, invalidFields, metadataDifferences, policyOf } from "../src/consumers/policy-draft";
import { ConsumerPolicySchema, TenantAdminService } from "../src/gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, Outcome, State } from "../src/gen/warifu/v1/claim_pb";
import { formatTimeOfDay } from "../src/format/time";
import { renderWithServer, ownerSession } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({
  ...(await real()),
  Link: ({ children }: { children: unknown }) => children,
}));

beforeEach(() => localStorage.clear());
afterEach(() => {
  cleanup();
  vi.unstubAllGlobals();
});

describe("the URL's query string", () => {
  test.each([["007"], ["1e3"], ["true"], ["null"], ['{"a":1}'], ["[1]"], [" x&y=z#é"], ["a+b %20"]])(
    "round-trips %j as a string",
    (id) => {
      expect(parseSearch(stringifySearch({ open: id }))).toEqual({ open: id });
      expect(parseSearch(`?open=${encodeURIComponent(id)}`)).toEqual({ open: id });
    },
  );

  test("omits undefined and empty values", () => {
    expect(stringifySearch({ a: undefined, b: "", c: 3 })).toBe("?c=3");
    expect(stringifySearch({})).toBe("");
  });
});

describe("automatic refresh", () => {
  const pages = (n: number): { state: { data: { pages: unknown[] } } } => ({ state: { data: { pages: Array(n).fill(0) } } });

  test("is off by default on window focus and on reconnect", () => {
    const { queries } = newQueryClient().getDefaultOptions();
    expect([queries?.refetchOnWindowFocus, queries?.refetchOnReconnect]).toEqual([false, false]);
  });

  test("stops for lists with many pages or many scanned records", () => {
    const on = listRefreshOptions(5000);
    expect([on.refetchInterval(pages(maxAutoRefreshPages)), on.refetchOnWindowFocus(pages(1))]).toEqual([5000, true]);
    expect([on.refetchInterval(pages(maxAutoRefreshPages + 1)), on.refetchOnReconnect(pages(maxAutoRefreshPages + 1))]).toEqual([
      false,
      false,
    ]);
    // The limit is 100,000 scanned records in total.
    expect(on.refetchInterval({ state: { data: { pages: [{ scanned: 60_000 }, { scanned: 60_000 }] } } })).toBe(false);
    expect(listRefreshOptions(0).refetchInterval(pages(1))).toBe(false);
  });
});

test("the time of day is shown in the selected zone", () => {
  expect(formatTimeOfDay(0, "UTC")).toBe("00:00:00 UTC");
  expect(formatTimeOfDay(0, "local")).not.toContain("UTC");
});

describe("signing out leaves the page only if the session has ended", () => {
  const stubSessionApi = (del: () => Promise<Response>, get: () => Promise<Response>): void => {
    vi.stubGlobal("fetch", (_: string, init: RequestInit) => (init.method === "DELETE" ? del() : get()));
  };

  test.each([
    // Columns: name, the response to DELETE, the response to the GET that checks the session, and whether the page is left.
    [
      "the DELETE succeeds", () => Promise.resolve(new Response(null, { status: 204 })),
      () => Promise.reject(new Error("not asked")), true,
    ],
    [
      "the store is unavailable, but the cookie is cleared",
      () => Promise.resolve(Response.json({ message: "m" }, { status: 503 })),
      () => Promise.resolve(new Response(null, { status: 401 })),
      true,
    ],
    [
      "the network is down", () => Promise.reject(new TypeError("network")), () => Promise.reject(new TypeError("network")),
      false,
    ],
    [
      "a proxy fails the DELETE, and the session remains",
      () => Promise.resolve(new Response("", { status: 502 })),
      () => Promise.resolve(Response.json(ownerSession)),
      false,
    ],
  ])("%s", async (_, del, get, leaves) => {
    stubSessionApi(del, get);
    const leave = vi.fn();
    await endSession(leave);
    expect(leave).toHaveBeenCalledTimes(leaves ? 1 : 0);
  });
});

test("a form that is submitting cannot be resubmitted or closed", () => {
  const submit = vi.fn();
  const close = vi.fn();
  renderWithServer(
    <ChangeForm title="t" button="Go" error={null} busy ready submit={submit} close={close}>
      x
    </ChangeForm>,
    () => undefined,
  );
  const reason = screen.getByLabelText(/Reason/);
  fireEvent.change(reason, { target: { value: "r" } });
  const form = reason.closest("form");
  if (form === null) throw new Error("there is no form");
  fireEvent.submit(form);
  fireEvent.keyDown(reason, { key: "Escape" });
  expect(screen.getByText("Cancel").closest("button")).toHaveProperty("disabled", true);
  expect([submit, close].map((f) => f.mock.calls.length)).toEqual([0, 0]);
});

// The server deduplicates administrative changes by their change ID, so a retry must reuse it.
test("the same change keeps its change ID, and a different change gets another", () => {
  const { result } = renderHook(() => useChangeId());
  const [first, other, again] = [result.current(["r", 1]), result.current(["r", 2]), result.current(["r", 1])];
  expect(first).toBe(again);
  expect(other).not.toBe(first);
});

test("j, k, Enter and x move between rows and act on them, unless a dialog is open", () => {
  const [opened, selected] = [vi.fn<(name: string) => void>(), vi.fn<(name: string) => void>()];
  const Rows = (): React.ReactNode => {
    useListShortcuts();
    return (
      <main id="content">
        {["a", "b"].map((name) => (
          <div key={name} {...listRow} data-testid={name}>
            <input type="checkbox" onChange={() => selected(name)} />
            <button>other</button>
            <button data-first onClick={() => opened(name)}>
              open
            </button>
          </div>
        ))}
      </main>
    );
  };
  Element.prototype.scrollIntoView = vi.fn();
  const { rerender } = renderWithServer(<Rows />, () => undefined);
  const press = (key: string): void => void fireEvent.keyDown(document.activeElement ?? document.body, { key });
  press("Enter"); // no row has focus
  press("j");
  press("j");
  press("j"); // stays on the last row
  expect(document.activeElement).toBe(screen.getByTestId("b"));
  press("Enter");
  press("k");
  press("x");
  press("Escape"); // the row loses focus, so the next x does nothing
  press("x");
  expect([opened.mock.calls, selected.mock.calls]).toEqual([[["b"]], [["a"]]]);
  rerender(
    <>
      <Rows />
      <div role="dialog" />
    </>,
  );
  press("j");
  expect(document.activeElement).toBe(document.body);
});

describe("the cursor follows its claim when the list changes", () => {
  const claims = ["a", "b", "c"].map((eventId) => create(ClaimRecordSchema, { consumer: "orders", eventId }));
  test.each([
    // Columns: name, the cursor's claim and previous row, and its row in the list a, b, c.
    ["the claim has not moved", { key: "orders\nb", row: 1 }, 1],
    ["the claim moved down", { key: "orders\nc", row: 1 }, 2],
    ["the claim moved up", { key: "orders\na", row: 2 }, 0],
    ["the claim is gone: the cursor keeps its index", { key: "orders\nx", row: 1 }, 1],
    ["the claim is gone and the list is shorter: the cursor goes to the last row", { key: "orders\nx", row: 7 }, 2],
    ["there is no cursor", { key: "", row: -1 }, -1],
  ])("%s", (_, current, want) => {
    expect(rowOf(claims, current)).toBe(want);
  });
});

test.each([
  [{}, ""],
  [{ consumer: "orders", prefix: "x", state: "IN_DOUBT,COMPLETED", outcome: "REJECTED", age: "2h", attempts: "3" }, ""],
  [{ state: "IN_DOUBT,DUBIOUS" }, "state=IN_DOUBT,DUBIOUS"],
  [{ age: "soon", attempts: "-1", prefix: "x" }, "age=soon attempts=-1 prefix=x"],
  [{ outcome: "MAYBE" }, "outcome=MAYBE"],
])("the invalid URL parameters of %j are %j", (search, want) => {
  expect(invalidParams(search)).toBe(want);
});

test("a policy draft preserves fractional seconds", () => {
  const policy = create(ConsumerPolicySchema, {
    leaseDefault: { seconds: 1n, nanos: 500_000_000 },
    retention: { seconds: 172_800n },
  });
  const draft = draftOf(policy);
  expect([draft.leaseDefault, draft.retention, [...invalidFields(draft)]]).toEqual(["1.5s", "2d", []]);
  expect(policyOf(draft)).toMatchObject({
    leaseDefault: { seconds: 1n, nanos: 500_000_000 },
    retention: { seconds: 172_800n, nanos: 0 },
  });
  expect([...invalidFields({ ...draft, leaseDefault: "1.5h" })]).toEqual(["leaseDefault"]);
});

test("the audit export reads every page", async () => {
  const tokens: string[] = [];
  const admin = createClient(
    TenantAdminService,
    createRouterTransport((router) => {
      router.rpc(TenantAdminService.method.listAudit, (m) => {
        tokens.push(m.pageToken);
        return {
          entries: Array.from({ length: 500 }, () => ({ actor: "a" })),
          nextPageToken: tokens.length < 3 ? String(tokens.length) : "",
        };
      });
    }),
  );
  expect(await everyEntry(admin, {})).toMatchObject({ more: false, entries: { length: 1500 } });
  expect(tokens).toEqual(["", "1", "2"]);
});

test("turning privacy on again hides a result that was revealed", () => {
  const record = create(ClaimRecordSchema, {
    state: State.COMPLETED,
    result: { outcome: Outcome.SUCCEEDED, result: new TextEncoder().encode("secret") },
  });
  localStorage.setItem("warifu-privacy", "true");
  const ResultWithToggle = (): React.ReactNode => {
    const { hideResults: privacy, setHideResults: setPrivacy } = useSettings();
    return (
      <>
        <button onClick={() => setPrivacy(!privacy)}>toggle</button>
        <ClaimResult record={record} />
      </>
    );
  };
  renderWithServer(<ResultWithToggle />, () => undefined);
  fireEvent.click(screen.getByText("Show result"));
  expect(screen.getByText("secret")).toBeDefined();
  fireEvent.click(screen.getByText("toggle"));
  expect(screen.getByText("secret")).toBeDefined();
  fireEvent.click(screen.getByText("toggle"));
  expect(screen.queryByText("secret")).toBeNull();
});

test("a bulk action with an outcome filter applies only to completed claims", () => {
  const possibleStates = (): readonly State[] => [State.IN_DOUBT, State.COMPLETED];
  expect(statesFor("forget", { ...emptyFilter, outcomes: [Outcome.REJECTED] }, possibleStates)).toEqual([State.COMPLETED]);
  expect(statesFor("retry", { ...emptyFilter, outcomes: [Outcome.REJECTED] }, () => [State.IN_DOUBT])).toEqual([]);
});

test("the preview of a change lists changed labels and notes, and ignores label order", () => {
  expect(metadataDifferences({ labels: ["b", "a"], note: "" }, { labels: ["a", "b"], note: "" })).toEqual([]);
  expect(metadataDifferences({ labels: ["a"], note: "x" }, { labels: [], note: "y" })).toEqual([
    { label: "Labels", before: '"a"', after: "none" },
    { label: "Note", before: "x", after: "y" },
  ]);
  const draft = draftOf(undefined);
  expect(differences(draft, draft)).toEqual([]);
});
