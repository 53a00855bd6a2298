/** Stands in for API Gateway (payload format 2.0), which buffers both bodies and joins repeated headers. */

import type { IncomingMessage, RequestListener } from "node:http";
import { buffer } from "node:stream/consumers";

export interface LambdaResult {
  readonly statusCode: number;
  readonly headers: Record<string, string>;
  readonly cookies?: string[];
  readonly body: string;
  readonly isBase64Encoded: boolean;
}

export function lambdaEvent(method: string, url: string, headers: IncomingMessage["headers"], body: Buffer) {
  const [, rawPath, rawQueryString] = /^([^?]*)\??(.*)$/.exec(url)!;
  return {
    version: "2.0",
    rawPath,
    rawQueryString,
    queryStringParameters: Object.fromEntries(new URLSearchParams(rawQueryString)),
    headers: { ...headers },
    body: body.toString("base64"),
    isBase64Encoded: true,
    requestContext: { domainName: "localhost", http: { method, path: rawPath, sourceIp: "127.0.0.1" } },
  };
}

export function apiGateway(handler: (event: never, context: never) => unknown): RequestListener {
  return (req, res) => {
    void buffer(req).then(async (body) => {
      const result = (await handler(lambdaEvent(req.method!, req.url!, req.headers, body) as never, {} as never)) as LambdaResult;
      delete result.headers["connection"]; // the gateway manages the connection
      res.writeHead(result.statusCode, { ...result.headers, ...(result.cookies?.length ? { "set-cookie": result.cookies } : {}) });
      res.end(Buffer.from(result.body, result.isBase64Encoded ? "base64" : "utf8"));
    });
  };
}
