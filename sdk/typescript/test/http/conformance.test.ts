import { conformanceTests } from "./conformance.js";
import { frameworks } from "./servers.js";

// Runs the cases of sdk/vectors/http.json against the idempotency middleware in every TypeScript framework.
conformanceTests(Object.keys(frameworks));
