/**
 * The rules for RPCs that reach the middleware. Unary Connect calls follow HTTP's conventions, so they are deduplicated.
 * The other protocols report errors under status 200 and can stream, so they are refused.
 */

import { utf8 } from "../encoding/text.js";
import { type Bytes, concat, copyOf } from "./bytes.js";
import { canonicalProto } from "./canonical-proto.js";
import { decompress } from "./content-encoding.js";
import { queryOf } from "./fingerprint.js";
import { addToList, type HeaderLines, set } from "./headers.js";
import type { StatusRules } from "./key-action.js";
import type { RequestView } from "./key.js";
import { completeReply, problems, type Reply } from "./problem.js";

const framedProtocols: ReadonlyMap<string, string> = new Map([
  ["application/grpc", "gRPC"],
  ["application/grpc-web", "gRPC-Web"],
  ["application/grpc-web-text", "gRPC-Web"],
  ["application/connect", "Connect streaming"],
]);

function mediaTypeOf(view: RequestView): string {
  return (view.lines("Content-Type")[0] ?? "").replace(/;.*/s, "").trim().toLowerCase();
}

/** The name of the request's protocol, if that sends errors with HTTP status 200. */
export function framedProtocol(view: RequestView): string | undefined {
  return framedProtocols.get(mediaTypeOf(view).replace(/\+.*/s, ""));
}

export function isConnectUnary(view: RequestView): boolean {
  return Boolean(view.lines("Connect-Protocol-Version")[0]) || mediaTypeOf(view) === "application/proto";
}

/** Ends a call in a framed protocol with the code UNIMPLEMENTED. */
export function refusalReply(view: RequestView, protocol: string, headers: HeaderLines): Reply {
  const message = `${problems.rpcUnsupported.slug}: HTTP middleware cannot deduplicate ${protocol} calls; use unary Connect calls`;
  set(headers, "Content-Type", mediaTypeOf(view));
  if (protocol === "Connect streaming") {
    const end = utf8(JSON.stringify({ error: { code: "unimplemented", message } }));
    const endOfStream = 2;
    return completeReply(200, headers, concat([Uint8Array.of(endOfStream, 0, 0, end.length >> 8, end.length), end]));
  }
  set(headers, "Grpc-Status", "12");
  set(headers, "Grpc-Message", message);
  addToList(headers, "Access-Control-Expose-Headers", ["Grpc-Status", "Grpc-Message"]);
  return completeReply(200, headers, new Uint8Array());
}

/**
 * The status that decides the key's fate. A Connect handler that was cancelled or timed out may have had an effect,
 * although it responds with 499, or 408 in older libraries.
 */
export function connectStatus(view: RequestView, status: number, rules: StatusRules): number {
  const interrupted = (status === 499 || status === 408) && isConnectUnary(view);
  return interrupted && !rules.finalStatuses.includes(status) && !rules.retryStatuses.includes(status) ? 504 : status;
}

/** What the relaxed digest of a binary Protobuf request covers, or why it is refused. Undefined for other requests. */
export async function protoContent(view: RequestView, body: Uint8Array, max: number): Promise<Bytes | string | undefined> {
  const mediaType = mediaTypeOf(view);
  if (!["application/proto", "application/protobuf", "application/x-protobuf"].includes(mediaType)) return undefined;
  const message = await decompress(view.lines("Content-Encoding").join(",").toLowerCase(), copyOf(body), max);
  if (message !== undefined) return canonicalProto(queryOf(view), message);
  if (mediaType !== "application/proto") return undefined;
  return "a binary Connect request must be uncompressed, or valid gzip or deflate within the size limit";
}
