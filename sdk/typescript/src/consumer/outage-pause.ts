/** Shares one state of the outage detector among a worker's jobs, and lets them wait for the end of a pause. */

import type { Settings } from "./options.js";
import { healthy, type OutagePolicy, type Run, stepOutage, type Trail } from "./outage.js";
import { Semaphore } from "./wait.js";

export interface Pause {
  readonly resumed: AbortController;
  /** The time between probes. */
  intervalMs: number;
  /** When the latest probe failed, by `Date.now`. */
  failedAt: number;
  cause: unknown;
}

export class Detector {
  /** Failed messages hold this lock in turn for one probe interval, which spaces out their retries. */
  readonly turn = new Semaphore(1);
  readonly policy: OutagePolicy;
  state = healthy;
  pause: Pause | undefined;
  #clock = 0;

  constructor({ maxPauseMs, retryDelayMs }: Settings) {
    this.policy = { detect: maxPauseMs !== 0, retryDelayMs, pauseMaxMs: maxPauseMs ?? 0 };
  }

  tick(): number {
    return ++this.#clock;
  }

  step(earlier: Trail, run: Run, cause: unknown): Trail {
    const [state, trail] = stepOutage(this.policy, this.state, earlier, run);
    const { intervalMs } = state;
    this.state = state;
    if (intervalMs === 0) {
      this.pause?.resumed.abort();
      this.pause = undefined;
    } else if (trail.inPause) {
      this.pause = Object.assign(this.pause ?? { resumed: new AbortController() }, { intervalMs, failedAt: Date.now(), cause });
    }
    return trail;
  }
}
