/** The calls of the service: by our own codec over HTTP, or over a transport of Connect's. */

import type { Transport } from "@connectrpc/connect";
import { type Caller, headersOf, type Input, type Methods, type Output, type ConnectAdapter, type RPCOptions } from "./rpc-caller.js";
import { methods, service } from "../gen/warifu/v1/claim_wire.js";
import type { UnaryCall } from "./http.js";
import { Reader, Writer } from "../encoding/protobuf.js";

/** The service's calls, with the credential on each. */
export type RPC = { readonly [M in keyof Methods]: (input: Input<M>, options: RPCOptions) => Promise<Output<M>> };

/** Makes the calls over HTTP. */
export function httpRPC(exchange: UnaryCall, apiKey: string): RPC {
  let sizeHint = 64;
  return bindMethods(async (name, input, options) => {
    const method = methods[name];
    const w = new Writer(sizeHint);
    const write: (w: Writer, input: never) => void = method.write;
    write(w, input as never); // the method's own input, by the caller's type
    const body = w.finish();
    sizeHint = Math.max(64, Math.min(2 * body.length, 1 << 16));
    const reply = await exchange(`/${service}/${method.name}`, headersOf(apiKey, options), body, options);
    return method.read(new Reader(reply, echoedStrings(input as BatchRequest)), reply.length) as Output<typeof name>; // the same
  });
}

/** What the answers to these items will name. */
function echoedStrings({ items = [] }: BatchRequest): string[] {
  const texts: string[] = [];
  for (const { consumer = "", eventId = "", attemptId = "" } of items) texts.push(consumer, eventId, attemptId);
  return texts;
}

/** Any request, as far as it may carry items. */
interface BatchRequest {
  readonly items?: readonly { readonly consumer?: string; readonly eventId?: string; readonly attemptId?: string }[];
}

let loadedAdapter: ConnectAdapter | undefined;

/**
 * Has calls made by `over` without waiting for it to be loaded: for what has Connect anyway,
 * such as a server in memory, where all that happens follows a simulated clock.
 */
export function useConnect(connectCaller: ConnectAdapter): void {
  loadedAdapter = connectCaller;
}

/**
 * Makes the calls over a transport of Connect's. Its messages are those of protobuf-es, with
 * descriptors: they are as large as the client, and loaded with the first call.
 */
export function connectRPC(transport: Transport, apiKey: string): RPC {
  return bindMethods((method, input, options) => {
    if (loadedAdapter !== undefined) return loadedAdapter(transport, apiKey)(method, input, options);
    return import("./connect.js").then(({ connectCaller }) => {
      loadedAdapter = connectCaller;
      return connectCaller(transport, apiKey)(method, input, options);
    });
  });
}

function bindMethods(call: Caller): RPC {
  return {
    claim: (m, o) => call("claim", m, o),
    batchClaim: (m, o) => call("batchClaim", m, o),
    batchComplete: (m, o) => call("batchComplete", m, o),
    extend: (m, o) => call("extend", m, o),
    release: (m, o) => call("release", m, o),
    reconcile: (m, o) => call("reconcile", m, o),
    lookup: (m, o) => call("lookup", m, o),
    getPolicy: (m, o) => call("getPolicy", m, o),
  };
}
