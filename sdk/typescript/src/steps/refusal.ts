/** The error of a step that is not that of its function. */

import { RetryableError } from "../do/handler-error.js";
import { brand } from "../runtime/dual-package.js";

/** It had no effect of its own, but says nothing about the effect of an enclosing step. */
export class StepRefusal extends RetryableError {}
brand(StepRefusal, "StepRefusal");
