/** Which spans a request belongs to, and what the server is told: tables. */

import { INVALID_SPAN_CONTEXT, type SpanContext, createTraceState } from "@opentelemetry/api";
import { describe, expect, test } from "vitest";
import { headersOf, linksMax, relate } from "../../src/otel/propagation.js";

function sc(id: number, traceFlags: number): SpanContext {
  const hex = id.toString(16);
  return { traceId: hex.padStart(32, "0"), spanId: hex.padStart(16, "0"), traceFlags };
}

const none = INVALID_SPAN_CONTEXT;
const [off, off2, on, on2, on3] = [sc(1, 0), sc(2, 0), sc(3, 1), sc(4, 1), sc(5, 1)];
// An ID of this request's own trace and one that is only marked as random.
const [random, randomOn] = [sc(6, 2), sc(7, 3)];

describe("relate", () => {
  test.each<[string, (SpanContext | undefined)[], SpanContext | undefined, SpanContext[]]>([
    ["nothing", [], undefined, []],
    ["none", [none, undefined, none], undefined, []],
    ["one", [on], on, []],
    ["all sampled", [on, on2, on3], on, [on2, on3]],
    ["none sampled", [none, off, off2], off, []],
    ["the sampled one is parent", [off, off2, on], on, []],
    ["the sampled ones are linked", [off, on, none, off2, undefined, on2, on3], on, [on2, on3]],
    ["random is not sampled", [random, on, randomOn], on, [randomOn]],
    ["too many", Array.from({ length: 500 }, () => on), on, Array.from({ length: linksMax }, () => on)],
  ])("%s", (_, items, parent, links) => {
    const related = relate(items);
    expect(related.parent).toBe(parent);
    expect(related.links.map((link) => link.context)).toEqual(links);
  });
});

describe("headersOf", () => {
  const traceparent = (flags: string): string => `00-${"0".repeat(31)}3-${"0".repeat(15)}3-${flags}`;

  test.each<[string, SpanContext, Record<string, string>]>([
    ["none", none, {}],
    ["sampled", sc(3, 1), { traceparent: traceparent("01") }],
    ["not sampled", sc(3, 0), { traceparent: traceparent("00") }],
    ["unknown flags", sc(3, 0xff), { traceparent: traceparent("03") }],
    ["a state", { ...sc(3, 1), traceState: createTraceState("a=1,b=2") }, { traceparent: traceparent("01"), tracestate: "a=1,b=2" }],
    ["an empty state", { ...sc(3, 1), traceState: createTraceState("") }, { traceparent: traceparent("01") }],
  ])("%s", (_, context, headers) => {
    expect(headersOf(context)).toEqual(headers);
  });
});
