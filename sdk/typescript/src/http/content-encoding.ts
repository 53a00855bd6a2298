/** Keeps a compressed response replayable to a retry that has a different Accept-Encoding. */

import { joined } from "./headers.js";
import { readStream } from "./read-stream.js";
import type { RequestView } from "./key.js";
import type { Replay } from "./stored-response.js";

/** Bounds a replay that is decompressed. A larger one is sent as stored. */
const decodedBytesMax = 16 << 20;

/** These describe the encoded bytes of a body. */
const encodedHeaders = ["Content-Encoding", "Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag"];

/** Reduces Accept-Encoding to the codings that a replay can decode, in every SDK. */
export function restrictEncodings(offered: string): string {
  const kept = offered.split(",").map((item) => item.trim()).filter((item) => /^(gzip|deflate|identity)\s*(;|$)/i.test(item));
  return kept.join(", ") || "identity";
}

/** A missing header means identity only, as servers treat it. */
function accepts(acceptEncoding: string, coding: string): boolean {
  const items = acceptEncoding.toLowerCase().split(",").map((item) => item.split(";").map((part) => part.trim()));
  const match = items.find(([name]) => name === coding) ?? items.find(([name]) => name === "*");
  return match !== undefined && !/^q=0(\.0*)?$/.test(match[1] ?? "");
}

/** Decompresses the replay if the request does not accept its coding. */
export async function decodeFor(view: RequestView, replay: Replay): Promise<Replay> {
  const coding = joined(replay.headers, "Content-Encoding").toLowerCase();
  if ((coding !== "gzip" && coding !== "deflate") || accepts(view.lines("Accept-Encoding").join(","), coding)) return replay;
  const stream = new Blob([replay.body]).stream().pipeThrough(new DecompressionStream(coding));
  const decoded = await readStream(stream, decodedBytesMax);
  if (decoded.read !== "BODY") return replay;
  const headers = new Map([...replay.headers].filter(([name]) => !encodedHeaders.includes(name)));
  return { ...replay, headers, body: new Uint8Array(decoded.body) };
}
