/** The main entry point under the "node" export condition. Other platforms have no key file, so their bundles omit it. */

import type { ClientOptions, KeySource } from "./api/options.js";
import { type Client, createClient as createPortableClient } from "./client.js";
import { messageOf } from "./encoding/text.js";
import { keyFile } from "./node/key-file.js";

export * from "./index.js";

/** The portable `createClient`, with WARIFU_API_KEY_FILE as the last source of the API key. */
export function createClient(options: ClientOptions = {}): Client {
  const apiKey = options.apiKey ?? environmentKeyFile(options);
  return createPortableClient(apiKey === undefined ? options : { ...options, apiKey });
}

function environmentKeyFile({ transport, logger }: ClientOptions): KeySource | undefined {
  if (transport !== undefined || process.env["WARIFU_API_KEY"]) return undefined;
  const path = process.env["WARIFU_API_KEY_FILE"];
  try {
    return path ? keyFile(path, logger) : undefined;
  } catch (cause) {
    throw new TypeError(`warifu: new client: WARIFU_API_KEY_FILE: ${messageOf(cause)}`, { cause });
  }
}
