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
import { draw, owner } from "./render";

vi.mock("@tanstack/react-router", async (real) => ({
  ...(await real()),
  Link: ({ children }: { children: unknown }) => children,
}));

beforeEach(() => localStorage.clear());
afterEach(() => {
  cleanup();
  vi.unstubAllGlobals();
});

describe("an address", () => {
  test.each([["007"], ["1e3"], ["true"], ["null"], ['{"a":1}'], ["[1]"], [" x&y=z#é"], ["a+b %20"]])(
    "keeps %j as it was written",
    (id) => {
      expect(parseSearch(stringifySearch({ open: id }))).toEqual({ open: id });
      expect(parseSearch(`?open=${encodeURIComponent(id)}`)).toEqual({ open: id });
    },
  );

  test("has what is given, and nothing else", () => {
    expect(stringifySearch({ a: undefined, b: "", c: 3 })).toBe("?c=3");
    expect(stringifySearch({})).toBe("");
  });
});

describe("refreshing", () => {
  const pages = (n: number): { state: { data: { pages: unknown[] } } } => ({ state: { data: { pages: Array(n).fill(0) } } });

  test("is what is chosen, and nothing comes by itself that was not asked to", () => {
    const { queries } = newQueryClient().getDefaultOptions();
    expect([queries?.refetchOnWindowFocus, queries?.refetchOnReconnect]).toEqual([false, false]);
  });

  test("leaves long lists alone", () => {
    const on = listRefreshOptions(5000);
    expect([on.refetchInterval(pages(maxAutoRefreshPages)), on.refetchOnWindowFocus(pages(1))]).toEqual([5000, true]);
    expect([on.refetchInterval(pages(maxAutoRefreshPages + 1)), on.refetchOnReconnect(pages(maxAutoRefreshPages + 1))]).toEqual([
      false,
      false,
    ]);
    expect(on.refetchInterval({ state: { data: { pages: [{ scanned: 60_000 }, { scanned: 60_000 }] } } })).toBe(false);
    expect(listRefreshOptions(0).refetchInterval(pages(1))).toBe(false);
  });
});

test("the time of day is in the zone that is chosen", () => {
  expect(formatTimeOfDay(0, "UTC")).toBe("00:00:00 UTC");
  expect(formatTimeOfDay(0, "local")).not.toContain("UTC");
});

describe("signing out", () => {
  const answers = (del: () => Promise<Response>, get: () => Promise<Response>): void => {
    vi.stubGlobal("fetch", (_: string, init: RequestInit) => (init.method === "DELETE" ? del() : get()));
  };

  test.each([
    ["it worked", () => Promise.resolve(new Response(null, { status: 204 })), () => Promise.reject(new Error("not asked")), true],
    [
      "the store is away, and the cookie is gone",
      () => Promise.resolve(Response.json({ message: "m" }, { status: 503 })),
      () => Promise.resolve(new Response(null, { status: 401 })),
      true,
    ],
    ["nobody answered", () => Promise.reject(new TypeError("network")), () => Promise.reject(new TypeError("network")), false],
    [
      "something in front refused",
      () => Promise.resolve(new Response("", { status: 502 })),
      () => Promise.resolve(Response.json(owner)),
      false,
    ],
  ])("%s", async (_, del, get, left) => {
    answers(del, get);
    const leave = vi.fn();
    await endSession(leave);
    expect(leave).toHaveBeenCalledTimes(left ? 1 : 0);
  });
});

test("a form that is being sent is neither sent again nor closed", () => {
  const submit = vi.fn();
  const close = vi.fn();
  draw(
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

test("what is wanted has an ID of its own, however often it is sent", () => {
  const { result } = renderHook(() => useChangeId());
  const [first, other, again] = [result.current(["r", 1]), result.current(["r", 2]), result.current(["r", 1])];
  expect(first).toBe(again);
  expect(other).not.toBe(first);
});

test("keys go from row to row, and act on the row", () => {
  const [opened, chosen] = [vi.fn<(name: string) => void>(), vi.fn<(name: string) => void>()];
  const Rows = (): React.ReactNode => {
    useListShortcuts();
    return (
      <main id="content">
        {["a", "b"].map((name) => (
          <div key={name} {...listRow} data-testid={name}>
            <input type="checkbox" onChange={() => chosen(name)} />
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
  const { rerender } = draw(<Rows />, () => undefined);
  const press = (key: string): void => void fireEvent.keyDown(document.activeElement ?? document.body, { key });
  press("Enter"); // nobody is in a row
  press("j");
  press("j");
  press("j"); // there is no third
  expect(document.activeElement).toBe(screen.getByTestId("b"));
  press("Enter");
  press("k");
  press("x");
  press("Escape");
  press("x");
  expect([opened.mock.calls, chosen.mock.calls]).toEqual([[["b"]], [["a"]]]);
  rerender(
    <>
      <Rows />
      <div role="dialog" />
    </>,
  );
  press("j");
  expect(document.activeElement).toBe(document.body);
});

describe("the row that keys act on", () => {
  const claims = ["a", "b", "c"].map((eventId) => create(ClaimRecordSchema, { consumer: "orders", eventId }));
  test.each([
    ["is where it was", { key: "orders\nb", row: 1 }, 1],
    ["has moved down", { key: "orders\nc", row: 1 }, 2],
    ["has moved up", { key: "orders\na", row: 2 }, 0],
    ["is gone", { key: "orders\nx", row: 1 }, 1],
    ["is gone, and so is its place", { key: "orders\nx", row: 7 }, 2],
    ["is none", { key: "", row: -1 }, -1],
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
])("of an address with %j is not understood: %j", (search, want) => {
  expect(invalidParams(search)).toBe(want);
});

test("a length that is no whole number of seconds stays as it is", () => {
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

test("what is saved of the audit log is all of it", async () => {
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

test("results that were hidden anew are hidden", () => {
  const record = create(ClaimRecordSchema, {
    state: State.COMPLETED,
    result: { outcome: Outcome.SUCCEEDED, result: new TextEncoder().encode("secret") },
  });
  localStorage.setItem("warifu-privacy", "true");
  const Both = (): React.ReactNode => {
    const { hideResults: privacy, setHideResults: setPrivacy } = useSettings();
    return (
      <>
        <button onClick={() => setPrivacy(!privacy)}>toggle</button>
        <ClaimResult record={record} />
      </>
    );
  };
  draw(<Both />, () => undefined);
  fireEvent.click(screen.getByText("Show result"));
  expect(screen.getByText("secret")).toBeDefined();
  fireEvent.click(screen.getByText("toggle"));
  expect(screen.getByText("secret")).toBeDefined();
  fireEvent.click(screen.getByText("toggle"));
  expect(screen.queryByText("secret")).toBeNull();
});

test("what is completed alone has an outcome", () => {
  const possible = (): readonly State[] => [State.IN_DOUBT, State.COMPLETED];
  expect(statesFor("forget", { ...emptyFilter, outcomes: [Outcome.REJECTED] }, possible)).toEqual([State.COMPLETED]);
  expect(statesFor("retry", { ...emptyFilter, outcomes: [Outcome.REJECTED] }, () => [State.IN_DOUBT])).toEqual([]);
});

test("labels and a note are among what is looked at before it is saved", () => {
  expect(metadataDifferences({ labels: ["b", "a"], note: "" }, { labels: ["a", "b"], note: "" })).toEqual([]);
  expect(metadataDifferences({ labels: ["a"], note: "x" }, { labels: [], note: "y" })).toEqual([
    { label: "Labels", before: '"a"', after: "none" },
    { label: "Note", before: "x", after: "y" },
  ]);
  const draft = draftOf(undefined);
  expect(differences(draft, draft)).toEqual([]);
});
