/** What Go and TypeScript make of the same. One file: each is a process that loads the client anew. */

import "./vectors.js";
import "./workers.js";
