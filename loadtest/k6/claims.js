// A k6 (https://k6.io) script that claims and completes events at a constant arrival
// rate. It uses the JSON API over HTTP, with one request per claim.
//
//   k6 run -e WARIFU_URL=http://127.0.0.1:8080 -e WARIFU_API_KEY="$(cat warifu-data/dev.key)" loadtest/k6/claims.js
//
// It was tested with k6 1.2.3. CI runs its functions under Node against a real
// server, with stubs for the k6 modules.
// `warifu loadtest run` checks more. It verifies one winner per event across all
// callers, and it measures latency from the time that a claim was scheduled.

import http from "k6/http";
import { check, fail } from "k6";
import { Counter, Trend } from "k6/metrics";
import exec from "k6/execution";

const url = __ENV.WARIFU_URL || "http://127.0.0.1:8080";
const key = __ENV.WARIFU_API_KEY || "";
const consumer = __ENV.CONSUMER || "loadtest";
// Claims per second, test duration, and the fraction of claims that repeat an earlier event.
const rate = Number(__ENV.RATE || 200);
const duration = __ENV.DURATION || "30s";
const duplicates = Number(__ENV.DUPLICATES || 0.2);

export const options = {
  scenarios: {
    claims: {
      executor: "constant-arrival-rate",
      rate,
      timeUnit: "1s",
      duration,
      preAllocatedVUs: Number(__ENV.VUS || 64),
      maxVUs: Number(__ENV.VUS_MAX || 512),
    },
  },
  thresholds: {
    // k6 drops an iteration when no VU is free, which makes the results look too good.
    dropped_iterations: ["count==0"],
    http_req_failed: ["rate<0.001"],
    checks: ["rate==1"],
    "claim_ms": ["p(99)<500"],
  },
};

const claimed = new Trend("claim_ms", true);
const completed = new Trend("complete_ms", true);
const decisions = new Counter("decisions");

// setup returns a random event ID prefix that all VUs of this run share.
export function setup() {
  if (key === "") {
    fail("set WARIFU_API_KEY");
  }
  return { run: Math.random().toString(36).slice(2, 10) };
}

// uuid returns a random version 4 UUID. Not every k6 version has crypto.randomUUID.
export function uuid() {
  return "xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx".replace(/[xy]/g, (c) => {
    const r = Math.floor(Math.random() * 16);
    return (c === "x" ? r : (r & 3) | 8).toString(16);
  });
}

function call(method, body) {
  return http.post(`${url}/warifu.v1.ClaimService/${method}`, JSON.stringify(body), {
    headers: { "Content-Type": "application/json", Authorization: `Bearer ${key}` },
    tags: { name: method },
  });
}

// eventOf returns the event ID of the n-th arrival. If the random number draw is below
// the duplicate fraction, it returns the ID of an earlier arrival.
export function eventOf(run, n, draw) {
  const earlier = n > 0 && draw < duplicates ? Math.floor(n * (draw / duplicates)) : n;
  return `k6-${run}-${String(earlier).padStart(12, "0")}`;
}

// resultOf returns the result to store for an event. The JSON API requires valid base64.
export function resultOf(eventId) {
  return eventId.length % 4 === 0 ? eventId.replace(/-/g, "+") : eventId.replace(/-/g, "+").padEnd(Math.ceil(eventId.length / 4) * 4, "A");
}

export default function (data) {
  const eventId = eventOf(data.run, exec.scenario.iterationInTest, Math.random());
  const attemptId = uuid();
  const answer = call("Claim", { consumer, eventId, attemptId });
  claimed.add(answer.timings.duration);
  if (!check(answer, { "claim is answered": (r) => r.status === 200 })) {
    return;
  }
  const claim = answer.json();
  decisions.add(1, { decision: claim.decision });
  switch (claim.decision) {
    case "DECISION_GRANTED": {
      const done = call("Complete", {
        consumer, eventId, attemptId, fence: claim.grant.fence,
        completion: { outcome: "OUTCOME_SUCCEEDED", result: resultOf(eventId) },
      });
      completed.add(done.timings.duration);
      check(done, { "completion is accepted": (r) => r.status === 200 && r.json().status === "STATUS_OK" });
      break;
    }
    case "DECISION_DUPLICATE":
      check(claim, { "replay matches the stored result": (c) => c.result.result === resultOf(eventId) });
      break;
    default:
      check(claim, { "any other decision is IN_PROGRESS": (c) => c.decision === "DECISION_IN_PROGRESS" });
  }
}
