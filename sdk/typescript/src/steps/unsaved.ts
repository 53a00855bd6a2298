/**
 * The results that no record has: those of unprotected runs, and those whose save has failed or came too late. If this client
 * runs the event again, it saves them instead of repeating their effects.
 */

import type { Digest, Grant } from "../api/event.js";
import { type StepReport, sizeOfSteps } from "../api/step-report.js";
import { eventKey } from "../encoding/map-key.js";
import { hex } from "../encoding/text.js";
import { leaseClock } from "../runtime/clock.js";

const bytesMax = 16 << 20;
const entryBytes = 1024;
/** Keeps a result from outliving its record, whose ID could be used again. */
const ageMaxMs = 3_600_000;

interface Entry {
  readonly content: string;
  /** Those of the latest grant that has added a result. Both are 0 if only unprotected runs have. */
  readonly fence: bigint;
  readonly attempt: number;
  readonly atMs: number;
  readonly steps: readonly StepReport[];
}

export class UnsavedSteps {
  /** The oldest is first. */
  readonly #events = new Map<string, Entry>();
  #bytes = 0;

  /** Call it when a run starts. A later attempt of a new record would otherwise pass for one of the old record. */
  noteGrant(grant: Grant, digests: readonly Digest[]): void {
    this.#entryFor(grant, digests);
  }

  find(grant: Grant, digests: readonly Digest[], name: string): StepReport | undefined {
    return this.#entryFor(grant, digests)?.steps.find((step) => step.name === name);
  }

  /** It does nothing if there is no room. */
  put(grant: Grant, digests: readonly Digest[], step: StepReport): void {
    const old = this.#entryFor(grant, digests) ?? { fence: 0n, attempt: 0, steps: [] };
    if (this.#bytes + entryBytes + sizeOfSteps([step]) > bytesMax) return;
    const { fence, attempt } = !grant.unprotected && grant.fence > old.fence ? grant : old;
    const steps = old.steps.some(({ name }) => name === step.name) ? old.steps : [...old.steps, step];
    this.#drop(keyOf(grant));
    this.#set(keyOf(grant), { content: contentOf(digests), steps, fence, attempt, atMs: leaseClock() });
  }

  /** Forgets the steps that the record has got, or all of the event's. */
  remove(grant: Grant, saved?: readonly StepReport[]): void {
    const entry = this.#events.size === 0 ? undefined : this.#events.get(keyOf(grant));
    if (entry === undefined) return;
    const steps = entry.steps.filter(({ name }) => saved?.every((s) => s.name !== name || s.status !== "FINISHED"));
    if (steps.length === 0) this.#drop(keyOf(grant));
    else this.#set(keyOf(grant), { ...entry, steps });
  }

  /** Returns the event's entry, or drops it if it is for other content or an earlier record. */
  #entryFor(grant: Grant, digests: readonly Digest[]): Entry | undefined {
    if (this.#events.size === 0) return undefined;
    this.#prune();
    const entry = this.#events.get(keyOf(grant));
    if (entry === undefined) return undefined;
    // A new record counts its attempts anew.
    const recreated = !grant.unprotected && grant.fence > entry.fence && grant.attempt <= entry.attempt;
    if (!recreated && entry.content === contentOf(digests)) return entry;
    this.#drop(keyOf(grant));
    return undefined;
  }

  #prune(): void {
    const oldestMs = leaseClock() - ageMaxMs;
    for (const [key, { atMs }] of this.#events) {
      if (atMs >= oldestMs) return;
      this.#drop(key);
    }
  }

  #set(key: string, entry: Entry): void {
    this.#bytes += sizeOf(entry) - sizeOf(this.#events.get(key));
    this.#events.set(key, entry);
  }

  #drop(key: string): void {
    this.#bytes -= sizeOf(this.#events.get(key));
    this.#events.delete(key);
  }
}

function keyOf({ consumer, eventId }: Grant): string {
  return eventKey(consumer, eventId);
}

function contentOf(digests: readonly Digest[]): string {
  return JSON.stringify(digests.map(({ scheme, value }) => [scheme, hex(value)]));
}

function sizeOf(entry: Entry | undefined): number {
  return entry === undefined ? 0 : entryBytes + sizeOfSteps(entry.steps);
}
