/** Runs before each test file. */

import { createHash } from "node:crypto";
import { beforeEach } from "vitest";
import { seed } from "./seed.js";

let state = seed;

// Seeded, so that WARIFU_TEST_SEED also replays the client's jitter. A linear congruential generator is enough for that.
Math.random = () => {
  state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
  return state / 2 ** 32;
};

// Each test gets its own sequence, so it replays when it runs alone.
beforeEach(({ task }) => {
  state = createHash("sha256").update(`${seed} ${task.fullName}`).digest().readUInt32BE();
});
