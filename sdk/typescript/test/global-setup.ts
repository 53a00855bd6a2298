/** Runs once before any tier. Test files inherit the environment that it sets. */

import { randomInt } from "node:crypto";
import process from "node:process";
import { buildPrograms, programOf, serverPackage } from "./programs.js";

/** Chooses the seed of the run, and builds the server unless WARIFU_BINARY names one. */
export default function setup(): void {
  const seed = (process.env["WARIFU_TEST_SEED"] ||= String(randomInt(2 ** 31)));
  if (!/^-?\d+$/.test(seed)) throw new Error(`WARIFU_TEST_SEED must be an integer, not "${seed}"`);
  console.log(`WARIFU_TEST_SEED=${seed}`);

  if (process.env["WARIFU_BINARY"]) return;
  buildPrograms([serverPackage]);
  process.env["WARIFU_BINARY"] = programOf("warifu");
}
