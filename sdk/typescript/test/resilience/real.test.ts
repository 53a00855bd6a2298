/** What goes wrong in real time, and with real processes. */

import "./complaints.js";
import "./killed.js";
import "./recorded.js";
