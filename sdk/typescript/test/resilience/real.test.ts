/** What goes wrong in real time, and with real processes. */

import "./scenarios.js";
import "./killed.js";
import "./recorded.js";
