/** An API key in a file that may be replaced while the process runs. */

import { readFileSync, statSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { resolve } from "node:path";
import { crc32 } from "node:zlib";
import type { ClientOptions, KeySource, Logger } from "../api/options.js";
import { messageOf } from "../encoding/text.js";
import { waitUnlessAborted } from "../runtime/call-scope.js";
import { deadline } from "../runtime/clock.js";
import { parseError } from "../transport/rpc-error.js";

const rereadIntervalMs = 1000;
/** Limits how long a refused call waits for a stalled file system. */
const rereadWaitMs = 1000;
/**
 * How long a replaced key remains a fallback. Every server knows a new key long before that, and a wrong one must not
 * stay hidden.
 */
const previousKeptMs = 60_000;
const keyCharsMax = 4096;
/** Allows for a file that changes again while a call is resent. */
const keysPerCallMax = 3;
/** Windows tools write UTF-16. A file without one of these byte order marks is UTF-8. */
const encodingByMark: Record<string, string> = { fffe: "utf-16le", feff: "utf-16be" };

/**
 * Reads the API key from a file, and follows changes to it: `createClient({ apiKey: keyFile(path) })`. The default path
 * is the environment variable WARIFU_API_KEY_FILE.
 *
 * The client rereads the file every second while it makes calls, and at once if the server refuses the key. It then
 * resends the refused call with the new key. While the file is missing, empty or half written, the last key stays in
 * use, and `logger` gets one warning. A new key must belong to the same tenant.
 *
 * For a minute after a change, the client falls back to the previous key if a server does not know the new one yet.
 * It reads a pipe only once.
 *
 * @throws if the file holds no key.
 */
export function keyFile(path = process.env["WARIFU_API_KEY_FILE"], logger?: Pick<Logger, "warn">): KeySource {
  if (!path) throw new TypeError("warifu: keyFile needs a path or WARIFU_API_KEY_FILE");
  const file = new KeyFile(resolve(path), logger);
  return async (send) => {
    const refused: string[] = [];
    for (let key = file.key(); ; ) {
      try {
        return await send(key);
      } catch (error) {
        const other = parseError(error).code === "unauthenticated" ? await file.instead(key) : undefined;
        if (refused.push(key) === keysPerCallMax || other === undefined || refused.includes(other)) throw error;
        key = other; // a refused call has no effect
      }
    }
  };
}

/** Follows the file that WARIFU_API_KEY_FILE names, unless the client has a transport or WARIFU_API_KEY is set. */
export function environmentKeyFile({ transport, logger }: ClientOptions): KeySource | undefined {
  if (transport !== undefined || process.env["WARIFU_API_KEY"]) return undefined;
  const path = process.env["WARIFU_API_KEY_FILE"];
  try {
    return path ? keyFile(path, logger) : undefined;
  } catch (cause) {
    throw new TypeError(`warifu: new client: WARIFU_API_KEY_FILE: ${messageOf(cause)}`, { cause });
  }
}

class KeyFile {
  #current: string;
  #previous: { readonly key: string; readonly untilMs: number } | undefined;
  #readAtMs = performance.now();
  #reading: Promise<void> | undefined;
  #failing = false;
  /** False for a file that can be read only once, such as a pipe. */
  readonly #regular: boolean;

  constructor(
    private readonly path: string,
    private readonly logger: Pick<Logger, "warn"> | undefined,
  ) {
    this.#current = this.#parse(readFileSync(path));
    this.#regular = statSync(path).isFile();
  }

  /** Returns the latest key without waiting, and rereads the file if that is due. */
  key(): string {
    if (performance.now() - this.#readAtMs >= rereadIntervalMs) void this.#reread();
    return this.#current;
  }

  /** Returns the file's new key, or else the one before it, because a server may not know a new key yet. */
  async instead(refused: string): Promise<string | undefined> {
    const limit = deadline(rereadWaitMs);
    // A read in flight may have opened the file before it changed.
    for (let reads = this.#reading ? 2 : 1; reads > 0 && this.#current === refused; reads--) {
      await waitUnlessAborted(this.#reread(), limit.signal);
    }
    limit.clear();
    if (this.#current !== refused) return this.#current;
    return this.#previous && performance.now() < this.#previous.untilMs ? this.#previous.key : undefined;
  }

  #reread(): Promise<void> {
    if (!this.#regular) return Promise.resolve();
    return (this.#reading ??= this.#load()
      .catch(() => undefined) // only the logger can throw
      .finally(() => ([this.#reading, this.#readAtMs] = [undefined, performance.now()])));
  }

  async #load(): Promise<void> {
    const failedBefore = this.#failing;
    try {
      const key = this.#parse(await readFile(this.path), hasChecksum(this.#current));
      if (key !== this.#current) this.#previous = { key: this.#current, untilMs: performance.now() + previousKeptMs };
      [this.#current, this.#failing] = [key, false];
    } catch (error) {
      this.#failing = true;
      if (!failedBefore) this.logger?.warn("warifu: cannot read the API key file; the last key stays in use", { error });
    }
  }

  #parse(data: Buffer, needsChecksum = false): string {
    const key = new TextDecoder(encodingByMark[data.toString("hex", 0, 2)]).decode(data).trim();
    if (key.length <= keyCharsMax && /^[!-~]+$/.test(key) && (!needsChecksum || hasChecksum(key))) return key;
    throw new TypeError(`warifu: ${this.path} holds no complete API key in UTF-8, or in UTF-16 with a byte order mark`);
  }
}

/** Whether the key ends in the CRC-32 of the rest, as every key that a server issues does. A half-written one does not. */
function hasChecksum(key: string): boolean {
  return key.endsWith(`_${crc32(key.slice(0, -9)).toString(16).padStart(8, "0")}`);
}
