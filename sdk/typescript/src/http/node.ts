/** What the adapters for Node's server share. */

import type { IncomingMessage, ServerResponse } from "node:http";
import { restrictEncodings } from "./encoding.js";
import type { Exchange } from "./exchange.js";
import type { SendAction } from "./host.js";
import type { HeaderLines } from "./headers.js";
import { attachRun } from "./judge.js";
import { hasBody } from "./node-request.js";
import { sendReply } from "./node-reply.js";
import { NodeCapture } from "./node-response.js";
import { disconnectSignal } from "./node-socket.js";
import type { ResponseLimits } from "./options.js";
import type { Reply } from "./problem.js";

/** The largest status that Node sends. */
export const nodeStatusMax = 999;

/** What a framework adds to Node's server. */
export interface NodeAdapter {
  readonly response: ServerResponse;
  /** What handlers know the request by. */
  readonly requests: readonly object[];
  /** Headers that others set before the handler, sent or not. */
  readonly outerHeaders: HeaderLines;
  readonly limits: ResponseLimits;
  /** Runs the handler; its response comes by Node's. */
  readonly begin: () => void;
  /** Sends a reply where the handler did not run. Default: as it is. */
  readonly reply?: (reply: Reply) => void;
}

const bodyLostMessage = "client disconnected before the body was read";

/**
 * Parsers take no body of a client that is gone, and handlers refuse a request without
 * it: that is not to be replayed to the client's next try, which has its body.
 */
function bodyLost(request: IncomingMessage, status: number): boolean {
  return status >= 400 && status < 500 && hasBody(request) && !request.readableEnded;
}

/** Serves an exchange over Node's response. It settles when all is sent, or the error is the framework's. */
export async function serveNode<R>(exchange: Exchange<R>, adapter: NodeAdapter): Promise<void> {
  if (exchange.alreadyClaimed(adapter.requests)) {
    adapter.begin();
    return;
  }
  let capture: NodeCapture | undefined;
  const action = await exchange.serve({
    client: disconnectSignal(adapter.response),
    canRerun: false,
    run: (run) => {
      attachRun(run, ...adapter.requests);
      capture = new NodeCapture(adapter.response, adapter.requests, adapter.outerHeaders, adapter.limits, (headers, status) => {
        exchange.addHandlerHeaders(headers, status);
      });
      const { captured } = capture;
      const { headers } = adapter.response.req;
      const offered = headers["accept-encoding"];
      if (offered !== undefined) headers["accept-encoding"] = restrictEncodings(offered);
      adapter.begin();
      return captured.then((response) => {
        if (offered !== undefined) headers["accept-encoding"] = offered; // for outer compression
        if (capture?.disconnected === true && bodyLost(adapter.response.req, response.status)) run.failed ??= { error: new Error(bodyLostMessage) };
        return response;
      });
    },
  });
  send(action, capture, adapter);
}

function send(action: SendAction, capture: NodeCapture | undefined, adapter: NodeAdapter): void {
  switch (action.send) {
    case "CAPTURED":
      capture?.send();
      break;
    case "REPLY":
      if (capture !== undefined) capture.sendInstead(action.reply);
      else if (adapter.reply !== undefined) adapter.reply(action.reply);
      else sendReply(adapter.response, action.reply);
      break;
    case "THROW": // the handler itself broke the connection off
    case "ABORT":
      capture?.abort();
  }
}
