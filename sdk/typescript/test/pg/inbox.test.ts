/** The inbox tests that need no database. They share a file because each file loads the SDK again. */

import "./config.js";
import "./event.js";
import "./retry.js";
import "./sweeper-loop.js";
