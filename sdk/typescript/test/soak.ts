/** Scales randomized tests between normal and soak runs. */

import process from "node:process";

/** `short`, or `long` with WARIFU_SOAK=1. */
export function soak(short: number, long: number): number {
  return (process.env["WARIFU_SOAK"] ?? "") === "" ? short : long;
}
