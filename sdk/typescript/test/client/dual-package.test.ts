import { expect, it, vi } from "vitest";
import { isPermanent, isUnavailable } from "../../src/consumer/handler.js";
import { RunState, attachRun } from "../../src/http/key-action.js";
import { RejectError, RetryableError, WarifuError } from "../../src/index.js";
import { scopeError, findMark } from "../../src/do/handler-error.js";
import { grantFor } from "../http/memory.js";

// A second copy, as in an application that both imports and requires the package.
vi.resetModules();
const other = {
  ...(await import("../../src/index.js")),
  ...(await import("../../src/do/handler-error.js")),
  ...(await import("../../src/consumer/handler.js")),
  ...(await import("../../src/http/key-action.js")),
};

it("recognizes the errors of another copy of the package", () => {
  expect(other.RejectError).not.toBe(RejectError);
  expect(findMark(other.reject())).toBeInstanceOf(RejectError);
  expect(findMark(other.retryable("busy"))).toBeInstanceOf(RetryableError);
  expect(isPermanent(other.permanent("unparsable"))).toBe(true);
  expect(isUnavailable(new Error("query", { cause: other.unavailable("down") }))).toBe(true);
  expect(new other.WarifuError({ op: "claim", kind: "UNAVAILABLE" })).toBeInstanceOf(WarifuError);
});

it("ignores a retryable mark that a nested call through another copy has consumed", () => {
  expect(findMark(other.scopeError(other.retryable("busy"), true))).toBeUndefined();
});

it("lets handlers throw another copy's constant error again", () => {
  const busy = other.retryable("busy");
  scopeError(busy, true);
  expect(findMark(busy)).toBe(busy);
});

it("lets another copy release an HTTP request", () => {
  const [run, request] = [new RunState(grantFor({ consumer: "orders", id: "1" }), new AbortController().signal), {}];
  attachRun(run, request);
  expect([other.release(request), run.released]).toEqual([true, true]);
});

it("keeps subclasses and look-alikes apart", () => {
  class Busy extends RetryableError {}
  expect(new Busy("busy")).toBeInstanceOf(Busy);
  expect(new Busy("busy")).toBeInstanceOf(other.RetryableError);
  expect(other.retryable("busy")).not.toBeInstanceOf(Busy);
  expect(findMark(Object.assign(new Error("busy"), { name: "RetryableError" }))).toBeUndefined();
});
