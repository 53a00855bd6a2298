import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { describe, expect, test } from "vitest";
import { hasScope, type Session } from "../src/api/session";
import { navItemsFor } from "../src/app/navigation";
import { refreshOptions } from "../src/app/settings";
import { toCsv, csvField, toJson } from "../src/audit/export";
import { differences, draftOf, invalidFields, policyOf } from "../src/consumers/policy-draft";
import { describeGuarantees } from "../src/consumers/policy-guarantees";
import { toWindowRequest, settings, invalidSettings } from "../src/consumers/upstream-settings";
import {
  toPlanRequest as ask,
  sliders,
  rateSteps,
  rateAt,
  defaultWorkload,
  stores,
  sliderLabels,
} from "../src/capacity/workload";
import { KafkaOffsetReset, PlanStore, PlanWindowRequestSchema } from "../src/gen/warifu/v1/plan_pb";
import { kindOf } from "../src/findings/kinds";
import { AuditEntrySchema, ConsumerPolicySchema, KeySchema } from "../src/gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnTooOld, OnUnavailable, PolicySchema } from "../src/gen/warifu/v1/claim_pb";
import { keyState } from "../src/keys/key-state";
import { percentUsed } from "../src/usage/quotas";

const session = (scopes: string[]): Session => ({
  keyId: "k",
  person: "",
  tenant: "acme",
  platform: false,
  scopes,
  consumerPrefix: "",
  role: "",
  expiresAt: "",
  idleSeconds: 1800,
  version: "v1",
});

const tenantAdminPages = ["Findings", "Consumers", "API keys", "Groups", "Sessions", "Usage", "Webhook", "Audit log"];

test.each([
  [["read"], ["Overview", "Claims", "In doubt", "Capacity"]],
  [
    ["read", "resolve", "admin:tenant"],
    ["Overview", "Claims", "In doubt", ...tenantAdminPages, "Capacity"],
  ],
  [["claim"], ["Playground"]],
  [["admin:tenant"], tenantAdminPages],
  [["admin:platform"], ["Overview", "Tenants"]],
])("the scopes %j show the pages %j", (scopes, want) => {
  expect(navItemsFor(session(scopes)).map((item) => item.label)).toEqual(want);
  expect(hasScope(session(scopes), "resolve")).toBe(scopes.includes("resolve"));
});

test("a refresh interval of 0 also disables refresh on focus and reconnect", () => {
  expect(refreshOptions(0)).toEqual({ refetchInterval: false, refetchOnWindowFocus: false, refetchOnReconnect: false });
  expect(refreshOptions(5000)).toEqual({ refetchInterval: 5000, refetchOnWindowFocus: true, refetchOnReconnect: true });
});

describe("the audit log export", () => {
  test.each(["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "\r=1", "＝1"])(
    "prefixes %j so that a spreadsheet does not run it as a formula",
    (text) => {
      expect(csvField(text).replace(/^"/, "")).toMatch(/^'/);
    },
  );

  test.each([
    ["plain", "plain"],
    ['a,"b"', '"a,""b"""'],
    ["two\nlines", '"two\nlines"'],
    ["", ""],
  ])("quotes the CSV field %j only if needed", (text, want) => {
    expect(csvField(text)).toBe(want);
  });

  test("writes an entry as CSV and as JSON", () => {
    const entry = create(AuditEntrySchema, {
      at: timestampFromMs(0),
      actor: "k",
      action: "claim.forget",
      target: "orders/=x",
      reason: "=cmd()",
    });
    expect(toCsv([entry])).toBe(
      "at,actor,action,target,reason,requestId,changeId,before,after\r\n" +
        `1970-01-01T00:00:00.000Z,k,claim.forget,orders/=x,"'=cmd()",,,,\r\n`,
    );
    expect(JSON.parse(toJson([entry]))).toMatchObject([{ action: "claim.forget", reason: "=cmd()" }]);
  });
});

// After a lease expires, REGRANT (the default) allows another attempt, and HOLD waits for an operator.
describe("policies", () => {
  const policy = create(ConsumerPolicySchema, {
    onLeaseLoss: OnLeaseLoss.HOLD,
    redeliveryWindow: { seconds: 129_600n },
    attemptsMax: 5,
    sliding: true,
  });

  test("a policy round-trips through its form draft", () => {
    const draft = draftOf(policy);
    expect(draft.redeliveryWindow).toBe("36h");
    expect(create(ConsumerPolicySchema, policyOf(draft))).toEqual(policy);
    expect(create(ConsumerPolicySchema, policyOf(draftOf(undefined)))).toEqual(create(ConsumerPolicySchema, {}));
  });

  test("differences lists each changed field with readable values", () => {
    expect(differences(draftOf(policy), draftOf(policy))).toEqual([]);
    expect(
      differences(draftOf(policy), { ...draftOf(policy), onLeaseLoss: OnLeaseLoss.UNSPECIFIED, retention: "7d", sliding: false }),
    ).toEqual([
      { label: "On lease expiry", before: "HOLD", after: "REGRANT" },
      { label: "Retention", before: "twice the window (default)", after: "7d" },
      { label: "Restart retention on each duplicate", before: "yes", after: "no" },
    ]);
  });

  test("invalidFields lists the fields that do not parse", () => {
    expect([...invalidFields({ ...draftOf(policy), retention: "soon", attemptsMax: "-1", leaseMax: "1h" })]).toEqual([
      "retention",
      "attemptsMax",
    ]);
  });

  test("the guarantee text never promises exactly once, and describes when work can repeat", () => {
    const base = { retention: { seconds: 3600n }, redeliveryWindow: { seconds: 1800n } };
    const open = describeGuarantees(
      create(PolicySchema, { ...base, onUnavailable: OnUnavailable.FAIL_OPEN, onTooOld: OnTooOld.GRANT }),
    ).join(" ");
    const held = describeGuarantees(
      create(PolicySchema, { ...base, onLeaseLoss: OnLeaseLoss.HOLD, digestRequired: true, attemptsMax: 3 }),
    ).join(" ");
    expect(open + held).not.toMatch(/exactly once/i);
    expect(open).toMatch(/may happen twice.*duplicates may run.*late duplicates run again/s);
    expect(held).toMatch(/at most once.*3 attempts.*nothing runs.*MISMATCH.*TOO_OLD/s);
  });
});

test.each([
  [{}, "valid"],
  [{ expiresAt: timestampFromMs(10 * 86_400_000) }, "valid"],
  [{ expiresAt: timestampFromMs(86_400_000) }, "expiring"],
  [{ expiresAt: timestampFromMs(0) }, "expired"],
  [{ revokedAt: timestampFromMs(0), expiresAt: timestampFromMs(9e12) }, "revoked"],
])("a key with %o is %s", (init, want) => {
  // The current time is 1000 ms after the epoch.
  expect(keyState(create(KeySchema, init), 1000)).toBe(want);
});

// A finding is a problem that is recorded for an operator.
test("known kinds of findings have labels, and an unknown kind shows its name", () => {
  expect(kindOf("reconcile.ran_twice").label).toBe("Ran twice");
  expect(kindOf("quota.keys").description).toContain("keys");
  expect(kindOf("something.new").label).toBe("something.new");
});

test("quota usage is a percentage capped at 100, and undefined without a limit", () => {
  expect([
    percentUsed({ used: 1n, limit: 0n }),
    percentUsed({ used: 1n, limit: 8n }),
    percentUsed({ used: 9n, limit: 8n }),
  ]).toEqual([undefined, 12.5, 100]);
});

describe("the capacity planner", () => {
  test("the rate slider is logarithmic", () => {
    // Twenty steps multiply the rate by ten.
    expect([0, 20, 60, 66, rateSteps].map(rateAt)).toEqual([1, 10, 1000, 2000, 1_000_000]);
  });

  test("each slider changes exactly one request field and its own label", () => {
    const none = new Uint8Array();
    expect(ask(defaultWorkload, none)).toEqual({
      clients: 0,
      peakPerSecond: 1000,
      peakFactor: 3,
      duplicates: 0.1,
      retention: { seconds: 172_800n },
      store: PlanStore.EMBEDDED,
      resultBytes: 64,
      vcpusPerReplica: 4,
      utilisation: 0.6,
      spare: 0,
      measurement: none,
    });
    for (const { name, max } of sliders) {
      const high = ask({ ...defaultWorkload, store: 1, [name]: max }, none);
      const low = ask({ ...defaultWorkload, store: 1, [name]: 0 }, none);
      expect(
        Object.values(high).filter(
          (v, i) => JSON.stringify(v, bigintAsString) !== JSON.stringify(Object.values(low)[i], bigintAsString),
        ),
      ).toHaveLength(1);
      expect(sliderLabels[name]({ ...defaultWorkload, [name]: max })).not.toBe(
        sliderLabels[name]({ ...defaultWorkload, [name]: 0 }),
      );
    }
    // The first store is the embedded one, which has a single server and so no spare.
    expect(stores.map((_, i) => ask({ ...defaultWorkload, store: i }, none).spare)).toEqual([0, 1, 1]);
  });
});

const bigintAsString = (_: string, v: unknown): unknown => (typeof v === "bigint" ? String(v) : v);

describe("the redelivery window planner", () => {
  test("converts each broker's form fields to the request", () => {
    const sqs = toWindowRequest(
      "sqs",
      { messageRetention: "4d", maxReceives: "5", fifo: "yes", longestWait: "" },
      KafkaOffsetReset.EARLIEST,
    );
    expect(sqs.upstream).toMatchObject({
      case: "sqs",
      value: { messageRetention: { seconds: 345_600n }, maxReceives: 5, fifo: true },
    });
    const kafka = toWindowRequest("kafka", { topicRetention: "7d" }, KafkaOffsetReset.LATEST);
    expect(kafka.upstream).toMatchObject({ case: "kafka", value: { offsetReset: KafkaOffsetReset.LATEST } });
    const resent = toWindowRequest("nats", { producerResend: "1m" }, KafkaOffsetReset.EARLIEST);
    expect(resent.producerResend).toMatchObject({ seconds: 60n });
    const hook = toWindowRequest("webhook", { delays: "10s, 1m 5m", factor: "1.5" }, KafkaOffsetReset.EARLIEST);
    expect(hook.upstream).toMatchObject({
      value: { delays: [{ seconds: 10n }, { seconds: 60n }, { seconds: 300n }], factor: 1.5 },
    });
  });

  test("invalidSettings lists the fields that do not parse", () => {
    expect(invalidSettings(settings.webhook, { delays: "10s soon", attempts: "-1", initial: "1m" })).toEqual([
      "delays",
      "attempts",
    ]);
  });

  test("offers only settings that the API defines", () => {
    for (const [upstream, all] of Object.entries(settings)) {
      const known =
        PlanWindowRequestSchema.fields.find((f) => f.localName === upstream)?.message?.fields.map((f) => f.localName) ?? [];
      known.push(PlanWindowRequestSchema.field.producerResend.localName);
      expect(all.map((s) => s.name).filter((name) => !known.includes(name))).toEqual([]);
    }
  });
});
