// Runs events until its input ends, and closes the client. The server is frozen by then.

import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@warifu/client";

const { url, apiKey, name } = JSON.parse(process.argv[2]);
const client = createClient({ url, apiKey, tryTimeoutMs: 2000 });
let ended = false;
process.stdin.on("end", () => (ended = true)).resume();
let events = 0;
await Promise.all([0, 1, 2].map(async () => {
  while (!ended) await client.do({ consumer: "frozen-stream", id: `${name}-${String(++events)}` }, () => sleep(Math.random() * 2));
}));
await client.close();
console.log("closed");
