/** Tests how a batch request picks its parent span and links, and which trace headers it sends. */

import { INVALID_SPAN_CONTEXT, type SpanContext } from "@opentelemetry/api";
import { TraceState } from "@opentelemetry/core";
import { describe, expect, test } from "vitest";
import { headersOf, linksMax, relate } from "../../src/otel/propagation.js";

function spanContext(id: number, traceFlags: number): SpanContext {
  const hex = id.toString(16);
  return { traceId: hex.padStart(32, "0"), spanId: hex.padStart(16, "0"), traceFlags };
}

const invalid = INVALID_SPAN_CONTEXT;
const [unsampled, unsampled2, sampled, sampled2, sampled3] = [
  spanContext(1, 0), spanContext(2, 0), spanContext(3, 1), spanContext(4, 1), spanContext(5, 1),
];
// Trace flag 1 means sampled. Flag 2 only marks the trace ID as random.
const [random, randomSampled] = [spanContext(6, 2), spanContext(7, 3)];

describe("relate makes the first sampled span the parent, and links the other sampled ones", () => {
  // Columns: name, the spans of the calls in a batch, the expected parent and the expected links.
  test.each<[string, (SpanContext | undefined)[], SpanContext | undefined, SpanContext[]]>([
    ["no spans", [], undefined, []],
    ["only invalid spans", [invalid, undefined, invalid], undefined, []],
    ["one sampled span", [sampled], sampled, []],
    ["all sampled", [sampled, sampled2, sampled3], sampled, [sampled2, sampled3]],
    ["none sampled", [invalid, unsampled, unsampled2], unsampled, []],
    ["the sampled one is parent", [unsampled, unsampled2, sampled], sampled, []],
    [
      "the sampled ones are linked", [unsampled, sampled, invalid, unsampled2, undefined, sampled2, sampled3], sampled,
      [sampled2, sampled3],
    ],
    ["the random flag does not count as sampled", [random, sampled, randomSampled], sampled, [randomSampled]],
    ["links are capped", Array.from({ length: 500 }, () => sampled), sampled, Array.from({ length: linksMax }, () => sampled)],
  ])("%s", (_, items, parent, links) => {
    const related = relate(items);
    expect(related.parent).toBe(parent);
    expect(related.links.map((link) => link.context)).toEqual(links);
  });
});

describe("headersOf writes W3C trace context headers", () => {
  const traceparent = (flags: string): string => `00-${"0".repeat(31)}3-${"0".repeat(15)}3-${flags}`;

  test.each<[string, SpanContext, Record<string, string>]>([
    ["an invalid context has none", invalid, {}],
    ["sampled", spanContext(3, 1), { traceparent: traceparent("01") }],
    ["not sampled", spanContext(3, 0), { traceparent: traceparent("00") }],
    ["unknown flags are cleared", spanContext(3, 0xff), { traceparent: traceparent("03") }],
    [
      "with a trace state", { ...spanContext(3, 1), traceState: new TraceState("a=1,b=2") },
      { traceparent: traceparent("01"), tracestate: "a=1,b=2" },
    ],
    [
      "an empty trace state is omitted", { ...spanContext(3, 1), traceState: new TraceState("") },
      { traceparent: traceparent("01") },
    ],
  ])("%s", (_, context, headers) => {
    expect(headersOf(context)).toEqual(headers);
  });
});
