/** A TCP balancer whose server can freeze: its connections stay open and silent, and later ones work. */

import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { onTestFinished } from "vitest";

export interface Balancer {
  readonly url: string;
  /** Silences the open connections, and the next `more`. */
  freeze(more?: number): void;
  accepted(): number;
}

export async function balance(target: string): Promise<Balancer> {
  const { protocol, hostname, port } = new URL(target);
  const sockets: Socket[] = [];
  let accepted = 0;
  let frozen = 0;
  const server = createServer((front) => {
    const number = ++accepted;
    const back = connect(Number(port), hostname);
    for (const [from, to] of [[front, back], [back, front]] as const) {
      sockets.push(from);
      from.on("data", (data) => number > frozen && to.write(data));
      from.on("close", () => number > frozen && to.end());
      from.on("error", () => undefined); // "close" follows
    }
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  return {
    url: `${protocol}//127.0.0.1:${(server.address() as AddressInfo).port}`,
    freeze: (more = 0) => { frozen = accepted + more; },
    accepted: () => accepted,
  };
}
