/** Runs each contract test on the memory server and on the real one, so that users can rely on the test double. */

import { describe, it } from "vitest";
import { claimTests, operatorTests, ownerTests } from "./calls.js";
import { progressTests } from "./progress.js";
import { recoveryTests } from "./recovery.js";
import { reconcileTests } from "./reconcile.js";
import type { OnBoth } from "./fixtures.js";
import { policies } from "./fixtures.js";
import { stepTests } from "./steps.js";
import { memorySubject, type Subject } from "./subject.js";
import { stateTableTests } from "./table.js";

export function contractTests(real: () => Subject): void {
  const onBoth: OnBoth = (name, test) => {
    it.concurrent(`${name} (memory)`, async () => {
      const subject = memorySubject();
      for (const [consumer, policy] of Object.entries(policies)) await subject.declare(consumer, policy);
      await test(subject);
    });
    it.concurrent(`${name} (real)`, () => test(real()));
  };
  describe("state table", () => { stateTableTests(onBoth); });
  describe("claims", () => { claimTests(onBoth); });
  describe("owners", () => { ownerTests(onBoth); });
  describe("operators", () => { operatorTests(onBoth); });
  describe("recoveries", () => { recoveryTests(onBoth); });
  describe("progress", () => { progressTests(onBoth); });
  describe("steps", () => { stepTests(onBoth); });
  describe("reconciliation", () => { reconcileTests(onBoth); });
}
