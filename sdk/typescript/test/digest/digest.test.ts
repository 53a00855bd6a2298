/** Runs the digest tests. They share one entry file because each test file loads the SDK again. */

import "./vectors.js";
import "./value.js";
import "./properties.js";
