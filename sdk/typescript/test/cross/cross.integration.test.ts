/**
 * Runs the tests that compare the Go and TypeScript SDKs. They share one entry file because each test file loads the SDK
 * again.
 */

import "./vectors.js";
import "./workers.js";
