import type { ServerResponse } from "node:http";
import type { Socket } from "node:net";

/**
 * Postpones the app's `socket.destroy()` until the response has been sent. Express destroys the socket when a handler
 * throws after responding. That would lose the response, which the idempotency middleware holds back until it is
 * stored. Call the returned function just before sending.
 */
export function deferDestroy(response: ServerResponse): () => void {
  const { socket } = response;
  if (socket === null || response.req.httpVersionMajor >= 2) return () => undefined;
  const original: unknown = Reflect.get(socket, "destroy");
  const destroy = socket.destroy.bind(socket);
  let requested = false;
  socket.destroy = (error) => {
    if (error !== undefined || socket.readableEnded) return destroy(error); // the client is gone
    requested = true;
    return socket;
  };
  return () => {
    Reflect.set(socket, "destroy", original);
    if (!requested) return;
    response.shouldKeepAlive = false;
    response.once("finish", () => destroy());
  };
}

/**
 * Calls `listener` when the app destroys the socket, as Express does if a handler fails in the middle of a response. It
 * wraps `destroy`, because a socket that the client has already closed emits no further event.
 */
export function onLateDestroy(socket: Socket, listener: () => void): void {
  const destroy = socket.destroy.bind(socket);
  socket.destroy = (error) => {
    if (error === undefined) listener();
    return destroy(error);
  };
}

/** Returns a signal that aborts when the client disconnects, or when other middleware ends the response. */
export function disconnectSignal(response: ServerResponse): AbortSignal {
  const client = new AbortController();
  const abort = (): void => {
    client.abort(new Error("client disconnected"));
  };
  response.once("close", abort); // also emitted after a normal end
  const request: Partial<ServerResponse["req"]> = response.req; // under AWS Lambda adapters, a request has no socket
  if (response.destroyed || request.socket?.destroyed === true) abort();
  return client.signal;
}
