import { describe, expect, it } from "vitest";
import { cases, run } from "./cases.js";
import { conformanceTests } from "./conformance.js";

const subject = conformanceTests(["go", "echo", "echo5", "gin", "proxy"]);

// And each knows what another did: replicas of one service need not be of one language.
describe("across", { concurrent: true }, () => {
  const across = cases.filter((c) => c.across === true);
  // Each adapter once, and either direction twice: what is stored and read is one module's in each language.
  const pairs = [["go", "express"], ["fastify", "go"], ["go", "hono"], ["fetch", "go"]] as const;
  it.each(pairs)("from %s to %s", async (here, there) => {
    expect(across.length).toBeGreaterThan(0);
    for (const c of across) await run(c, subject(here), subject(there));
  });
});
