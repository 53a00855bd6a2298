/** A cache of an identity provider's public keys. Unlike jose's own, it keeps working during an outage of the provider. */

import { createLocalJWKSet, errors, type JSONWebKeySet, type JWTVerifyGetKey } from "jose";
import { keepAlive } from "../runtime/workerd.js";
import { poll } from "./poll.js";
import { PrincipalUnavailableError } from "./principal.js";
import { readStream } from "./read-stream.js";

const freshMs = 10 * 60_000;
/** How long after a download its keys are used, if later downloads fail. */
const staleMaxMs = 60 * 60_000;
/** The least time between downloads, so that tokens with unknown keys cannot flood the provider. */
const cooldownMs = 5000;
const timeoutMs = 5000;
const bytesMax = 1 << 20;

export function remoteKeys(url: string): JWTVerifyGetKey {
  let cached: { readonly find: JWTVerifyGetKey; readonly atMs: number } | undefined;
  let failure: unknown;
  let nextDownloadMs = 0;
  /** When the download in flight times out, or 0. On workerd, it can end with its request and never reset this. */
  let downloadEndMs = 0;
  const update = async (): Promise<void> => {
    downloadEndMs = Date.now() + timeoutMs;
    try {
      cached = { find: await download(url), atMs: Date.now() };
      failure = undefined;
    } catch (error) {
      failure = error;
    }
    nextDownloadMs = Date.now() + cooldownMs;
    downloadEndMs = 0;
  };
  const unavailable = (): Error => new PrincipalUnavailableError("warifu: cannot download the JWKS", { cause: failure });
  const keys = async (ageMaxMs: number): Promise<JWTVerifyGetKey> => {
    const due = cached === undefined || Date.now() - cached.atMs >= ageMaxMs;
    if (due && Date.now() < downloadEndMs) await poll(timeoutMs, () => Date.now() >= downloadEndMs);
    else if (due && Date.now() >= nextDownloadMs) await keepAlive(update());
    if (cached === undefined || Date.now() - cached.atMs >= staleMaxMs) throw unavailable();
    return cached.find;
  };
  return async (header, token) => {
    try {
      return await (await keys(freshMs))(header, token);
    } catch (error) {
      if (!(error instanceof errors.JWKSNoMatchingKey)) throw error;
    }
    const find = await keys(0); // the provider may have added a key
    if (failure !== undefined) throw unavailable();
    return find(header, token);
  };
}

async function download(url: string): Promise<JWTVerifyGetKey> {
  // A redirect is not followed, because it could lead to plain HTTP.
  const response = await fetch(url, { redirect: "manual", signal: AbortSignal.timeout(timeoutMs) });
  const read = await readStream(response.body, bytesMax);
  if (response.status !== 200) throw new Error(`status ${response.status}`);
  if (read.read !== "BODY") throw new Error(`the body is incomplete or exceeds ${bytesMax} bytes`);
  return createLocalJWKSet(JSON.parse(new TextDecoder().decode(read.body)) as JSONWebKeySet); // jose checks the shape
}
