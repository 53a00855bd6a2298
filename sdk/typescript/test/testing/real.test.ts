/** Runs the tests that compare the memory server with a real one. They share one entry file so that they share a server. */

import { afterAll, beforeAll } from "vitest";
import type { DevServer } from "../../src/testing/dev.js";
import { contractTests } from "./contract.js";
import { devTests } from "./dev.js";
import { differentialTests } from "./differential.js";
import { policies } from "./fixtures.js";
import { realServer, type Subject } from "./subject.js";

let server: DevServer | undefined;
let subject: (() => Subject) | undefined;

beforeAll(async () => {
  ({ server, subject } = await realServer());
  const first = subject();
  for (const [name, policy] of Object.entries(policies)) await first.declare(name, policy);
});
afterAll(() => server?.stop());

const real = (): Subject => {
  if (subject === undefined) throw new Error("the real server did not start");
  return subject();
};

contractTests(real);
differentialTests(real);
devTests();
