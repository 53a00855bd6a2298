/** One call of `step`. Its functions change `state`, add signals, and return the next effect. */

import type { Effect, Signal } from "./effect.js";
import type { Input, Situation } from "./input.js";
import type { Phase, Policy, State } from "./state.js";

export class Machine {
  signals: readonly Signal[] | undefined;

  constructor(
    readonly policy: Policy,
    readonly state: State,
    readonly input: Input,
    readonly worker: Situation,
  ) {}

  signal(...signals: Signal[]): void {
    this.signals = [...new Set([...(this.signals ?? []), ...signals])];
  }

  await(phase: Phase, effect: Effect): Effect {
    this.state.phase = phase;
    this.state.awaited = effect.kind;
    return effect;
  }

  wait(phase: Phase, delayMs: number): Effect {
    return this.await(phase, { kind: "wait", delayMs });
  }

  resumeFetching(): void {
    if (this.worker.paused) this.signal("resume-fetching");
  }

  finish(kind: "acknowledge" | "requeue"): Effect {
    this.resumeFetching();
    return this.await("done", { kind });
  }
}
