/** Runs the scenarios that cover common defects of deduplication systems. */

import { test } from "vitest";
import { claims } from "./claims.js";
import { handlers } from "./handlers.js";
import { Fixture } from "./fixture.js";

for (const [i, [title, run]] of Object.entries({ ...claims, ...handlers }).entries()) {
  test(title, () => run(new Fixture(`scenario-${i}`)));
}
