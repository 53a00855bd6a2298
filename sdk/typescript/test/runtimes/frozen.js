// Opens several connections, and makes one more call when its input ends. The server is frozen by then.

import { once } from "node:events";
import process from "node:process";
import { createClient } from "@warifu/client";

const { url, apiKey } = JSON.parse(process.argv[2]);
const client = createClient({ url, apiKey, tryTimeoutMs: 2000, retry: { tries: 2 } });
await Promise.all(Array.from({ length: 8 }, () => client.lookup("frozen", "e")));
console.log("connected");
await once(process.stdin.resume(), "end");
console.log((await client.lookup("frozen", "e")).state);
await client.close();
