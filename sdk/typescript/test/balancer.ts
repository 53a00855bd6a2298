/** A TCP balancer whose server can freeze: its connections stay open and silent, and later ones work. */

import { connect, createServer, type Socket } from "node:net";
import { listen } from "./listen.js";

export interface Balancer extends Disposable {
  readonly url: string;
  /** Silences the open connections, and the next `more`. */
  freeze(more?: number): void;
  thaw(): void;
  /** Which connection the client sent on last, counting from 1. */
  latest(): number;
  accepted(): number;
  /** How many silent connections have been sent something. */
  hung(): number;
}

export async function balance(target: string): Promise<Balancer> {
  const { protocol, hostname, port } = new URL(target);
  const sockets: Socket[] = [];
  const hung = new Set<Socket>();
  let accepted = 0;
  let latest = 0;
  let frozen = 0;
  const server = createServer((front) => {
    const number = ++accepted;
    const back = connect(Number(port), hostname);
    front.on("data", () => {
      latest = number;
      if (number <= frozen) hung.add(front);
    });
    for (const [from, to] of [[front, back], [back, front]] as const) {
      sockets.push(from);
      from.on("data", (data) => number > frozen && to.write(data));
      from.on("close", () => number > frozen && to.end());
      from.on("error", () => undefined); // "close" follows
    }
  });
  const frontPort = await listen(server);
  return {
    url: `${protocol}//127.0.0.1:${frontPort}`,
    freeze: (more = 0) => { frozen = accepted + more; },
    thaw: () => { frozen = 0; },
    accepted: () => accepted,
    latest: () => latest,
    hung: () => hung.size,
    [Symbol.dispose]: () => {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
}
