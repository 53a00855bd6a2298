import { buildPrograms, httpModule, peerPackages } from "./programs.js";

/** Builds the Go programs that the cross-language tests run. */
export default function setup(): void {
  buildPrograms(peerPackages);
  buildPrograms([httpModule], httpModule);
}
