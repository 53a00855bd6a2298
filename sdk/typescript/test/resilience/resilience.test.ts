/** What goes wrong in simulated time. One file: each is a process that loads everything anew. */

import "./lost-reply.js";
import "./restart.js";
import "./skew.js";
import "./crowd.js";
import "./outage.js";
import "./pending.js";
import { simulateTime } from "./play.js";

simulateTime();
