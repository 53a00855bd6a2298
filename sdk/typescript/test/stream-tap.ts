/** An HTTP proxy that passes WebSockets, and counts what it passes. */

import { request } from "node:http";
import { connect, type Socket } from "node:net";
import { startHttp } from "./listen.js";

/** A message with an Elapsed frame of a second. It makes the server count as near, however slow its disk is. */
const nearMessage = Uint8Array.of(0x82, 9, 7, 0, 0, 0, 4, 0x00, 0x0f, 0x42, 0x40);

export async function tapStreams(target: string) {
  const { hostname, port } = new URL(target);
  const sockets: Socket[] = [];
  const running = await startHttp((incoming, response) => {
    if (incoming.url!.includes("/Batch")) tap.batches++;
    const { url: path, method, headers } = incoming;
    const outgoing = request({ hostname, port, path, method, headers, agent: false }, (reply) => {
      const passed = Object.entries(reply.headers).filter(([name]) => name !== "connection" && name !== tap.removedHeader);
      reply.pipe(response.writeHead(reply.statusCode!, Object.fromEntries(passed)));
    });
    incoming.pipe(outgoing.on("error", () => response.writeHead(502).end()));
  });
  running.server.on("upgrade", ({ url, headers }, front: Socket) => {
    tap.upgrades++;
    front.on("error", () => undefined); // "close" follows
    if (tap.refuse) return void front.end("HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n");
    const back = connect(Number(port), hostname).on("error", () => front.destroy());
    sockets.push(front, back);
    back.write(`GET ${url} HTTP/1.1\r\n${Object.entries(headers).map((header) => `${header.join(": ")}\r\n`).join("")}\r\n`);
    back.pipe(front);
    front.on("data", (data: Buffer) => {
      // The first byte of a masked binary message with a 16-bit length.
      if (data[0] === 0x82 && data[1] === 0xfe && (data[4]! ^ data[8]!) === 5) tap.pairs++;
      if (data[0] === 0x82) {
        tap.messages++;
        front.write(nearMessage);
      }
      if (!tap.frozen) back.write(data);
    });
  });
  const cut = () => sockets.splice(0).forEach((socket) => socket.destroy());
  const tap = {
    url: running.url,
    batches: 0,
    upgrades: 0,
    messages: 0,
    pairs: 0,
    refuse: false,
    /** Drops what clients send on streams. */
    frozen: false,
    removedHeader: "",
    cut,
    [Symbol.asyncDispose]: () => {
      cut();
      return running.close();
    },
  };
  return tap;
}
