import { BodyBuffer } from "./body-buffer.js";
import type { BodyRead } from "./request-body.js";

/** Reads a whole stream of at most `max` bytes. */
export async function readStream(body: ReadableStream<Uint8Array> | null, max: number): Promise<BodyRead> {
  if (body === null) return { read: "BODY", body: new Uint8Array() };
  const buffer = new BodyBuffer(max);
  try {
    const reader = body.getReader();
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      if (buffer.append(part.value) !== "FULL") continue;
      void reader.cancel().catch(() => undefined);
      return { read: "TOO_LARGE" };
    }
  } catch {
    return { read: "BROKEN" };
  }
  return { read: "BODY", body: buffer.response(0, new Map()).body };
}
