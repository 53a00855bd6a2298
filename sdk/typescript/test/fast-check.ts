/** fast-check with the seed of this run. Tests import it from here. */

// eslint-disable-next-line no-restricted-imports -- the one place that configures it
import * as fc from "fast-check";
import { seed } from "./seed.js";

fc.configureGlobal({ seed });

export { fc as default };
