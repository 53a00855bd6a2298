/** Runs the resilience tests that use simulated time. They share one entry file because each test file loads the SDK again. */

import "./lost-reply.js";
import "./restart.js";
import "./skew.js";
import "./concurrent-callers.js";
import "./outage.js";
import "./pending.js";
import { simulateTime } from "./simulation.js";

simulateTime();
