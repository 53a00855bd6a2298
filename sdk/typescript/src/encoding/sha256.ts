/**
 * SHA-256 (FIPS 180-4) for the two cases that WebCrypto does not cover: hashing a stream, and hashing synchronously.
 * The SDK's in-memory test server must hash synchronously, because a test's fake timers would advance while WebCrypto
 * works on another thread.
 */

import { builtinLoader } from "../runtime/node-builtins.js";
import { hex } from "./text.js";

const blockBytes = 64;

/** The round constants and the initial state: the fractional parts of the cube and square roots of the first primes. */
const constants = new Int32Array(64);
const initial = new Int32Array(8);

function computeConstants(): void {
  const fraction = (root: number): number => ((root - Math.floor(root)) * 2 ** 32) | 0;
  let n = 0;
  for (let p = 2; n < 64; p++) {
    let prime = true;
    for (let d = 2; d * d <= p; d++) prime &&= p % d !== 0;
    if (!prime) continue;
    if (n < 8) initial[n] = fraction(Math.sqrt(p));
    constants[n++] = fraction(Math.cbrt(p));
  }
}
computeConstants();

/** Returns the digest of `data` in lower-case hexadecimal. */
export function sha256Hex(data: Uint8Array): string {
  const native = nodeCrypto();
  if (native !== undefined) return native.hash("sha256", data, "hex");
  const hash = new Sha256();
  hash.update(data);
  return hash.end();
}

export interface Hash {
  update(bytes: Uint8Array): void;
  /** Returns the digest in hexadecimal. The instance cannot be used afterwards. */
  end(): string;
}

interface NodeCrypto {
  createHash(algorithm: string): { update(bytes: Uint8Array): unknown; digest(encoding: "hex"): string };
  hash(algorithm: string, data: Uint8Array, encoding: "hex"): string;
}

/** Loading it costs as much as hashing an event's key. */
let loaded: NodeCrypto | undefined;

function nodeCrypto(): NodeCrypto | undefined {
  const load = builtinLoader();
  return load && (loaded ??= load("node:crypto") as NodeCrypto); // the loader is untyped
}

/** Uses Node's implementation where it exists. The portable one blocks the event loop far longer on a large response. */
export function createSha256(): Hash {
  const hash = nodeCrypto()?.createHash("sha256");
  return hash === undefined ? new Sha256() : { update: (bytes) => void hash.update(bytes), end: () => hash.digest("hex") };
}

export class Sha256 implements Hash {
  readonly #state = Int32Array.from(initial);
  readonly #words = new Int32Array(64);
  readonly #block = new Uint8Array(blockBytes);
  readonly #view = new DataView(this.#block.buffer);
  #filled = 0;
  #total = 0;

  update(bytes: Uint8Array): void {
    this.#total += bytes.length;
    for (let at = 0; at < bytes.length; ) {
      const part = bytes.subarray(at, at + blockBytes - this.#filled);
      this.#block.set(part, this.#filled);
      at += part.length;
      this.#filled += part.length;
      if (this.#filled === blockBytes) this.#compress();
    }
  }

  end(): string {
    const bits = this.#total * 8;
    this.update(Uint8Array.of(0x80));
    const lengthAt = blockBytes - 8;
    if (this.#filled > lengthAt) this.update(new Uint8Array(blockBytes - this.#filled));
    this.#block.fill(0, this.#filled);
    this.#view.setUint32(lengthAt, Math.floor(bits / 2 ** 32));
    this.#view.setUint32(lengthAt + 4, bits >>> 0);
    this.#compress();
    this.#state.forEach((word, i) => {
      this.#view.setInt32(i * 4, word);
    });
    return hex(this.#block.subarray(0, 32));
  }

  #compress(): void {
    const w = this.#words;
    const at = (i: number): number => w[i] ?? 0;
    for (let i = 0; i < 16; i++) w[i] = this.#view.getInt32(i * 4);
    for (let i = 16; i < 64; i++) {
      const a = at(i - 15);
      const b = at(i - 2);
      w[i] = (at(i - 16) + at(i - 7) + (rot(a, 7) ^ rot(a, 18) ^ (a >>> 3)) + (rot(b, 17) ^ rot(b, 19) ^ (b >>> 10))) | 0;
    }
    let [a = 0, b = 0, c = 0, d = 0, e = 0, f = 0, g = 0, h = 0] = this.#state;
    for (let i = 0; i < 64; i++) {
      const t1 = (h + (rot(e, 6) ^ rot(e, 11) ^ rot(e, 25)) + ((e & f) ^ (~e & g)) + (constants[i] ?? 0) + at(i)) | 0;
      const t2 = ((rot(a, 2) ^ rot(a, 13) ^ rot(a, 22)) + ((a & b) ^ (a & c) ^ (b & c))) | 0;
      [h, g, f, e, d, c, b, a] = [g, f, e, (d + t1) | 0, c, b, a, (t1 + t2) | 0];
    }
    [a, b, c, d, e, f, g, h].forEach((word, i) => {
      this.#state[i] = ((this.#state[i] ?? 0) + word) | 0;
    });
    this.#filled = 0;
  }
}

function rot(word: number, by: number): number {
  return (word >>> by) | (word << (32 - by));
}
