/** Recovery from connections that are reset or go silent. */

import { connect, createServer, Socket } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { hangTimeoutMs } from "../time.js";
import { listen } from "../listen.js";
import { max } from "./libraries.js";
import { event, ignore, inbox, type Rig } from "./rig.js";

const statements = { BEGIN: /begin|start transaction/i, "the record": /warifu_inbox/, "the effect": /ledger/, COMMIT: /\bcommit;?\0/i };

export function networkTests(rig: Rig, name: string): void {
  // docs/orms.md states that postgres.js 3 itself can hang after a reset.
  if (!name.endsWith("postgres.js 3")) {
    test.each(Object.entries(statements))("retries and frees the connection after a reset at %s", async (_, statement) => {
      await deliverDespite(rig, statement, (client) => client.resetAndDestroy());
    });
  }

  if (!name.includes("postgres.js")) {
    test("a socket timeout frees silent connections", async () => {
      const sockets: Socket[] = [];
      const stream = (): Socket => {
        const socket = new Socket();
        sockets.push(socket);
        return socket.on("timeout", () => socket.destroy());
      };
      // Only the silent socket gets a timeout, so a slow machine cannot trigger one.
      await deliverDespite(rig, /ledger/, (client) => sockets.find((s) => s.localPort === client.remotePort)?.setTimeout(1), { stream });
    });
  }
}

/** Delivers an event through a proxy that replaces `statement` with `fault`, once for each slot of the pool. */
async function deliverDespite(rig: Rig, statement: RegExp, fault: (client: Socket) => unknown, settings = {}): Promise<void> {
  let faults = 0;
  const proxy = createServer({ noDelay: true }, (client) => {
    const upstream = connect(rig.place.port, rig.place.host).setNoDelay();
    upstream.on("error", ignore).pipe(client);
    client.on("error", ignore).on("close", () => upstream.destroy());
    client.on("data", (data: Buffer) => {
      if (faults < max && statement.test(data.toString("latin1"))) {
        faults++;
        fault(client);
      } else upstream.write(data);
    });
  });
  onTestFinished(() => void proxy.close());
  const library = await rig.connect({ ...rig.place, ...settings, host: "127.0.0.1", port: await listen(proxy) });
  onTestFinished(() => library.close().then(ignore));
  await inbox.run(library.db, event, async (tx) => library.insert(tx, "e").then(ignore), { signal: AbortSignal.timeout(hangTimeoutMs) });
  expect([faults, await rig.state()]).toEqual([max, [["e"], 1]]);
}
