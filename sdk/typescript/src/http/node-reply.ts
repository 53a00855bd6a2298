import type { ServerResponse } from "node:http";
import type { HeaderLines } from "./headers.js";
import type { Reply } from "./problem.js";

/** Sends a response that is all there. */
export function sendReply(response: ServerResponse, reply: Reply): void {
  if (response.headersSent) return; // something around this one has answered already, a time limit for one
  response.statusCode = reply.status;
  replaceHeaders(response, reply.headers);
  response.end(reply.body);
}

/** Makes the response's headers these. */
export function replaceHeaders(response: ServerResponse, headers: HeaderLines): void {
  for (const name of response.getHeaderNames()) response.removeHeader(name);
  for (const [name, values] of headers) response.setHeader(name, values.length === 1 ? (values[0] ?? "") : values);
}

/** What is behind the status, which HTTP/2 has not and warns of. */
export function reasonOf(response: ServerResponse): string | undefined {
  if (response.req.httpVersionMajor >= 2) return undefined;
  const reason: unknown = response.statusMessage; // none until one is set, whatever its type says
  return typeof reason === "string" ? reason : "";
}
