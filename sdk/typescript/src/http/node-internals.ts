/**
 * The Node.js adapters need three things that have no public API. This checks them at startup, so that an upgrade that
 * changes one cannot hang requests or lose responses unnoticed.
 */

import { OutgoingMessage } from "node:http";
import { join } from "node:path";
import process from "node:process";
import { Readable } from "node:stream";
import { deferOnFinished } from "./node-disconnect.js";
import { hasArrived } from "./node-request.js";

/** @throws Error that names what the runtime or Express has changed. */
export function checkInternals(onFinished?: OnFinished): void {
  const stream = new Readable();
  stream.push(null);
  if (!hasArrived(stream)) refuse("this runtime's streams do not report in _readableState that a body has arrived");
  if (!("shouldKeepAlive" in new OutgoingMessage())) refuse("this runtime's responses have no shouldKeepAlive");
  if (onFinished !== undefined && !usesQueue(onFinished)) refuse("Express's on-finished package ignores __onFinished");
}

type OnFinished = (response: object, listener: () => void) => unknown;

function usesQueue(onFinished: OnFinished): boolean {
  const response = new OutgoingMessage();
  const queue = deferOnFinished(response);
  onFinished(response, () => undefined);
  return queue.length === 1;
}

/** Returns the copy that the application's Express loads, or undefined if Express is bundled or not installed. */
export function installedOnFinished(): OnFinished | undefined {
  try {
    // Bundlers would try to follow an imported `createRequire`.
    const { createRequire } = process.getBuiltinModule("node:module");
    const express = createRequire(process.argv[1] ?? join(process.cwd(), "app")).resolve("express");
    return createRequire(express)("on-finished") as OnFinished; // the package exports this function
  } catch {
    return undefined;
  }
}

function refuse(reason: string): never {
  throw new Error(`warifu: ${reason}; upgrade @warifu/client, or use @warifu/client/fetch`);
}
