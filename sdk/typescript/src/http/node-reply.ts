import type { ServerResponse } from "node:http";
import type { HeaderLines } from "./headers.js";
import type { Reply } from "./problem.js";

export function sendReply(response: ServerResponse, reply: Reply): void {
  if (response.headersSent) return; // outer middleware, such as a timeout, has already responded
  response.statusCode = reply.status;
  replaceHeaders(response, reply.headers);
  response.end(reply.body);
}

export function replaceHeaders(response: ServerResponse, headers: HeaderLines): void {
  for (const name of response.getHeaderNames()) response.removeHeader(name);
  for (const [name, values] of headers) response.setHeader(name, values.length === 1 ? (values[0] ?? "") : values);
}

/** The status line's reason phrase. Undefined for HTTP/2, where Node warns if it is accessed. */
export function reasonOf(response: ServerResponse): string | undefined {
  if (response.req.httpVersionMajor >= 2) return undefined;
  const reason: unknown = response.statusMessage; // undefined until it is set, despite its type
  return typeof reason === "string" ? reason : "";
}
