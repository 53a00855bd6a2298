import { describe, expect, it } from "vitest";
import { cases, runCase } from "./cases.js";
import { conformanceTests } from "./conformance.js";

// Runs the cases of sdk/vectors/http.json against the Go middleware and `warifu proxy`.
const subject = conformanceTests(["go", "echo", "echo5", "gin", "proxy"]);

// Replicas of one service may be written in different languages.
describe("a response stored in one language replays in the other", { concurrent: true }, () => {
  const across = cases.filter((c) => c.across === true);
  // Each adapter appears once. That is enough, because the adapters of a language share their storage code.
  const pairs = [["go", "express"], ["fastify", "go"], ["go", "hono"], ["fetch", "go"]] as const;
  it.each(pairs)("from %s to %s", async (here, there) => {
    expect(across.length).toBeGreaterThan(0);
    for (const c of across) await runCase(c, subject(here), subject(there));
  });
});
