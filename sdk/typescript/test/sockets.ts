import type { Socket } from "node:net";

/**
 * Resolves when the socket closes, also after a reset, on which `events.once` would reject. The kernel resets a
 * connection that its peer closes with data unread, or has not accepted yet.
 */
export function socketClosed(socket: Socket): Promise<void> {
  return new Promise((resolve) => {
    socket.on("error", () => undefined).once("close", () => { resolve(); });
  });
}
