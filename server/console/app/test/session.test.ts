import { type QueryClient } from "@tanstack/react-query";
import { afterEach, describe, expect, test, vi } from "vitest";
import { type Session } from "../src/api/session";
import { newQueryClient, sessionOptions } from "../src/app/App";
import { ownerSession } from "./render";

afterEach(() => vi.unstubAllGlobals());

/** Stubs `fetch` to return these responses in order. null stands for a 401, and an Error for a network failure. */
function stubSessionResponses(...all: readonly (Session | null | Error)[]): void {
  let at = 0;
  vi.stubGlobal("fetch", () => {
    const next = all[Math.min(at++, all.length - 1)];
    if (next instanceof Error) return Promise.reject(next);
    return Promise.resolve(next === null ? new Response("{}", { status: 401 }) : Response.json(next));
  });
}

function fetchSession(queries: QueryClient): Promise<Session | null> {
  return queries.query({ ...sessionOptions(queries), staleTime: 0 });
}

describe("the session query", () => {
  test("is refetched every ten minutes, and on window focus once it is stale", () => {
    const options = sessionOptions(newQueryClient());
    expect([options.refetchInterval, options.staleTime, options.refetchOnWindowFocus]).toEqual([600_000, 600_000, true]);
  });

  test.each([
    ["the same session", { ...ownerSession }, true],
    ["another key", { ...ownerSession, keyId: "key-2" }, false],
    ["another person", { ...ownerSession, person: "ann" }, false],
    ["signed out", null, false],
  ])("drops cached data only when the identity changes: %s", async (_, next, stays) => {
    const queries = newQueryClient();
    stubSessionResponses(ownerSession, next);
    await fetchSession(queries);
    const before = queries.getQueryData(["session"]);
    queries.setQueryData(["claims"], "of acme");
    await fetchSession(queries);
    expect(queries.getQueryData(["session"])).toEqual(next);
    // The same object is kept for the same identity, so the page does not render again.
    expect(queries.getQueryData(["session"]) === before).toBe(stays);
    expect(queries.getQueryData(["claims"])).toBe(stays ? "of acme" : undefined);
  });

  test("keeps the session and cached data while the server is unreachable", async () => {
    const queries = newQueryClient();
    stubSessionResponses(ownerSession, new Error("no network"));
    await fetchSession(queries);
    queries.setQueryData(["claims"], "of acme");
    await expect(fetchSession(queries)).rejects.toThrow("no network");
    expect([queries.getQueryData(["session"]), queries.getQueryData(["claims"])]).toEqual([ownerSession, "of acme"]);
  });
});
