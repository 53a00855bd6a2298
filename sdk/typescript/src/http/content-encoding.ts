/** Keeps a compressed response replayable to a retry that has a different Accept-Encoding. */

import { type Bytes, copyOf } from "./bytes.js";
import { joined } from "./headers.js";
import { readStream } from "./read-stream.js";
import type { RequestView } from "./key.js";
import type { Replay } from "./stored-response.js";

/** The largest decompressed size of a replayed response. A larger one is sent compressed, as it was stored. */
const decodedBytesMax = 16 << 20;

/** The headers that describe the compressed bytes of a body, and so are dropped when it is decompressed. */
const encodedHeaders = ["Content-Encoding", "Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag"];

/** Reduces Accept-Encoding to the encodings that every Warifu SDK can decompress when it replays the response. */
export function restrictEncodings(offered: string): string {
  const kept = offered.split(",").map((item) => item.trim()).filter((item) => /^(gzip|deflate|identity)\s*(;|$)/i.test(item));
  return kept.join(", ") || "identity";
}

/** Whether an Accept-Encoding value allows the encoding. Like most servers, it treats a missing header as "no compression". */
function accepts(acceptEncoding: string, coding: string): boolean {
  const items = acceptEncoding.toLowerCase().split(",").map((item) => item.split(";").map((part) => part.trim()));
  const match = items.find(([name]) => name === coding) ?? items.find(([name]) => name === "*");
  return match !== undefined && !/^q=0(\.0*)?$/.test(match[1] ?? "");
}

/** Decompresses the replay if the request does not accept its coding. */
export async function decodeFor(view: RequestView, replay: Replay): Promise<Replay> {
  const coding = joined(replay.headers, "Content-Encoding").toLowerCase();
  if (accepts(view.lines("Accept-Encoding").join(","), coding)) return replay;
  const body = await decompress(replay.body, coding, decodedBytesMax);
  if (body === undefined) return replay;
  const headers = new Map([...replay.headers].filter(([name]) => !encodedHeaders.includes(name)));
  return { ...replay, headers, body };
}

/** Returns undefined unless the body is valid gzip or deflate, and holds at most `max` bytes. */
export async function decompress(body: Uint8Array, coding: string, max: number): Promise<Bytes | undefined> {
  if (coding !== "gzip" && coding !== "deflate") return undefined;
  const decoded = await readStream(new Blob([copyOf(body)]).stream().pipeThrough(new DecompressionStream(coding)), max);
  return decoded.read === "BODY" ? copyOf(decoded.body) : undefined;
}
