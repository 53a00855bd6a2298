/** What the adapters for Node's server share. */

import type { IncomingMessage, ServerResponse } from "node:http";
import { restrictEncodings } from "./encoding.js";
import type { Exchange } from "./exchange.js";
import type { Answer } from "./host.js";
import type { HeaderLines } from "./headers.js";
import { runsUnder } from "./judge.js";
import { hasBody } from "./node-request.js";
import { sendReply } from "./node-reply.js";
import { NodeCapture } from "./node-response.js";
import { clientOf } from "./node-socket.js";
import type { ResponseLimits } from "./options.js";
import type { Reply } from "./problem.js";

/** The largest status that Node sends. */
export const nodeStatusMax = 999;

/** What a framework adds to Node's server. */
export interface NodeHost {
  readonly response: ServerResponse;
  /** What handlers know the request by. */
  readonly known: readonly object[];
  /** Headers that others set before the handler, sent or not. */
  readonly before: HeaderLines;
  readonly limits: ResponseLimits;
  /** Runs the handler; its response comes by Node's. */
  readonly begin: () => void;
  /** Sends a reply where the handler did not run. Default: as it is. */
  readonly reply?: (reply: Reply) => void;
}

const lost = "client disconnected before the body was read";

/**
 * Parsers take no body of a client that is gone, and handlers refuse a request without
 * it: that is not to be replayed to the client's next try, which has its body.
 */
function bodyLost(request: IncomingMessage, status: number): boolean {
  return status >= 400 && status < 500 && hasBody(request) && !request.readableEnded;
}

/** Serves an exchange over Node's response. It settles when all is sent, or the error is the framework's. */
export async function serveNode<R>(exchange: Exchange<R>, host: NodeHost): Promise<void> {
  if (exchange.alreadyHeld(host.known)) {
    host.begin();
    return;
  }
  let capture: NodeCapture | undefined;
  const answer = await exchange.serve({
    client: clientOf(host.response),
    repeats: false,
    run: (run) => {
      runsUnder(run, ...host.known);
      capture = new NodeCapture(host.response, host.known, host.before, host.limits, (headers, status) => {
        exchange.own(headers, status);
      });
      const { made } = capture;
      const { headers } = host.response.req;
      const offered = headers["accept-encoding"];
      if (offered !== undefined) headers["accept-encoding"] = restrictEncodings(offered);
      host.begin();
      return made.then((response) => {
        if (offered !== undefined) headers["accept-encoding"] = offered; // for outer compression
        if (capture?.gone === true && bodyLost(host.response.req, response.status)) run.failed ??= { error: new Error(lost) };
        return response;
      });
    },
  });
  settle(answer, capture, host);
}

function settle(answer: Answer, capture: NodeCapture | undefined, host: NodeHost): void {
  switch (answer.send) {
    case "OWN":
      capture?.send();
      break;
    case "REPLY":
      if (capture !== undefined) capture.sendInstead(answer.reply);
      else if (host.reply !== undefined) host.reply(answer.reply);
      else sendReply(host.response, answer.reply);
      break;
    case "THROW": // the handler itself broke the connection off
    case "CUT":
      capture?.cut();
  }
}
