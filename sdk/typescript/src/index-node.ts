/** The main entry point under the "node" export condition. Other platforms have no key file, so their bundles omit it. */

import type { ClientOptions } from "./api/options.js";
import { type Client, createClient as createPortableClient } from "./client.js";
import { environmentKeyFile } from "./node/key-file.js";

export * from "./index.js";

/** The portable `createClient`, with WARIFU_API_KEY_FILE as the last source of the API key. */
export function createClient(options: ClientOptions = {}): Client {
  const apiKey = options.apiKey ?? environmentKeyFile(options);
  return createPortableClient(apiKey === undefined ? options : { ...options, apiKey });
}
