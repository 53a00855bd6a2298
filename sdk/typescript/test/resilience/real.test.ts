/** Runs the resilience tests that use real time and real processes. */

import "./scenarios.js";
import "./killed.js";
import "./recorded.js";
