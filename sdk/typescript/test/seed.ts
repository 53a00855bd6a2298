import process from "node:process";

/** The seed of this run as a 32-bit integer. The global setup prints it; WARIFU_TEST_SEED replays it. */
export const seed = Number(BigInt.asIntN(32, BigInt(process.env["WARIFU_TEST_SEED"] ?? missing())));

function missing(): never {
  throw new Error("WARIFU_TEST_SEED is not set: the global setup did not run");
}
