import { conformanceTests } from "./conformance.js";
import { frameworks } from "./servers.js";

conformanceTests(Object.keys(frameworks));
