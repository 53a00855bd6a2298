/** Types and headers shared by the two ways to send an RPC: the SDK's own HTTP code, and a user-supplied Connect transport. */

import type { Transport } from "@connectrpc/connect";
import type { methods } from "../gen/warifu/v1/claim_wire.js";

export interface RPCOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs: number;
  /**
   * The request repeats a silent one, so it gets a connection of its own. The open connections stay, because the server
   * may only be slow, and handshakes would add to that.
   */
  readonly newConnection?: boolean;
  readonly headers?: Readonly<Record<string, string>>;
}

/** The RPC methods that the client calls. */
export type Methods = typeof methods;
export type Input<M extends keyof Methods> = Parameters<Methods[M]["write"]>[1];
export type Output<M extends keyof Methods> = ReturnType<Methods[M]["read"]>;

/** Sends one request to the named method. */
export type Caller = <M extends keyof Methods>(method: M, input: Input<M>, options: RPCOptions) => Promise<Output<M>>;

export type ConnectAdapter = (transport: Transport) => Caller;
