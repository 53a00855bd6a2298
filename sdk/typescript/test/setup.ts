/** Seeds `Math.random`, so that WARIFU_TEST_SEED also replays the client's jitter. */

import { createHash } from "node:crypto";
import { beforeEach } from "vitest";
import { seed } from "./seed.js";

let state = seed;

// A linear congruential generator, which is good enough for jitter.
Math.random = () => {
  state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
  return state / 2 ** 32;
};

// Each test gets its own sequence, so it replays when it runs alone.
beforeEach(({ task }) => {
  state = createHash("sha256").update(`${seed} ${task.fullName}`).digest().readUInt32BE();
});
