import { generateKeyPairSync, type KeyObject } from "node:crypto";
import { readFileSync } from "node:fs";
import { inspect } from "node:util";
import { SignJWT, UnsecuredJWT } from "jose";
import { afterEach, expect, it, vi } from "vitest";
import { InvalidTokenError, PrincipalUnavailableError } from "../../src/fetch.js";
import { type JwtOptions, jwtPrincipal } from "../../src/jwt.js";
import { vectorsFolder } from "../vectors.js";
import { closeAll, serve } from "./apps.js";

// `jwtPrincipal` verifies a request's token and returns its principal: the caller to whom an idempotency key belongs.

afterEach(async () => {
  vi.useRealTimers();
  await closeAll();
});

const secret = Buffer.alloc(32, 1);
const checks = { issuer: "login", audience: "orders" };
const claims = { iss: "login", aud: "orders", sub: "ann", email: "ann@shop.test", exp: 2 ** 33 };
const annPrincipal = "jwt\nlogin\nann";
const ecPair = () => generateKeyPairSync("ec", { namedCurve: "P-256" });
const pairs = { ES256: ecPair(), RS256: generateKeyPairSync("rsa", { modulusLength: 2048 }), EdDSA: generateKeyPairSync("ed25519") };
const publicKeys = Object.values(pairs).map(({ publicKey }) => publicKey.export({ type: "spki", format: "pem" }));
const bySecret = jwtPrincipal({ ...checks, secrets: [Buffer.alloc(32, 2), secret] });

function sign(change: object = {}, key: KeyObject | Uint8Array = secret, alg = "HS256", kid?: string): Promise<string> {
  return new SignJWT({ ...claims, ...change }).setProtectedHeader({ alg, ...(kid ? { kid } : {}) }).sign(key);
}

const bearer = (token: string) => ({ headers: { authorization: `bearer ${token}` } });

it.each(Object.entries(pairs))("verifies a %s token against the matching key among several", async (alg, { privateKey }) => {
  const request = bearer(await sign({}, privateKey, alg));
  expect(await jwtPrincipal({ ...checks, publicKeys })(request)).toBe(annPrincipal);
  await expect(jwtPrincipal({ ...checks, publicKeys, algorithms: ["PS512"] })(request)).rejects.toThrow(InvalidTokenError);
});

const vectors = JSON.parse(readFileSync(new URL("jwt.json", vectorsFolder), "utf8")) as {
  cases: { name: string; claims: string[]; payload: object; principal: string }[];
};

it.each(vectors.cases)("principal: $name", async (c) => {
  const principal = jwtPrincipal({ ...checks, issuer: "idp", secrets: [secret], claims: c.claims });
  expect(await principal(bearer(await sign({ ...c.payload, iss: "idp" }))).catch(() => "")).toBe(c.principal);
});

it("reads another claim from a cookie or another header", async () => {
  const token = await sign({ uid: 17 });
  for (const source of [{ cookie: "jwt" }, { header: "X-Token" }]) {
    const principal = jwtPrincipal({ ...checks, ...source, secrets: [secret], claim: "uid" });
    expect(await principal({ headers: { cookie: `a=1; jwt=${token}`, "x-token": token } })).toBe("jwt\nlogin\n17");
  }
});

it.each<[string, () => string | Promise<string>]>([
  ["is missing", () => ""],
  ["has expired", () => sign({ exp: 1 })],
  ["never expires", () => sign({ exp: undefined })],
  ["is not valid yet", () => sign({ nbf: 2 ** 32 })],
  ["has another issuer", () => sign({ iss: "other" })],
  ["has another audience", () => sign({ aud: "other" })],
  ["has another secret", () => sign({}, Buffer.alloc(32, 3))],
  ["is unsigned", () => new UnsecuredJWT(claims).encode()],
])("rejects a token that %s, and keeps its claims out of the error", async (_, token) => {
  const error = await bySecret(bearer(await token())).catch((e: unknown) => e);
  expect(error).toBeInstanceOf(InvalidTokenError);
  expect(inspect(error, { depth: null })).not.toContain(claims.email);
});

it("does not use a public key as a secret", async () => {
  const request = bearer(await sign({}, Buffer.from(publicKeys[0]!)));
  await expect(jwtPrincipal({ ...checks, publicKeys })(request)).rejects.toThrow(InvalidTokenError);
});

it.each([undefined, "", 2 ** 53, 1.5, true, {}])("a valid token with the subject %j has no caller", async (sub) => {
  // The error is a plain Error, and not an InvalidTokenError.
  await expect(bySecret(bearer(await sign({ sub })))).rejects.toHaveProperty("name", "Error");
});

it("with a JWKS URL, picks up rotated keys, limits downloads and uses cached keys during an outage", async () => {
  vi.useFakeTimers({ toFake: ["Date"] });
  const all = [ecPair(), ecPair(), ecPair()];
  const provider = { status: 200, published: 1, downloads: 0 };
  const jwksUrl = await serve((_, response) => {
    provider.downloads++;
    const keys = all.slice(0, provider.published).map(({ publicKey }, i) => ({ ...publicKey.export({ format: "jwk" }), kid: String(i) }));
    response.writeHead(provider.status).end(JSON.stringify({ keys }));
  });
  const principal = jwtPrincipal({ ...checks, jwksUrl });
  const withKey = async (i: number, kid = String(i)) => principal(bearer(await sign({}, all[i]!.privateKey, "ES256", kid)));

  // Concurrent requests share one download, and an unknown key causes no other for 5 s.
  expect(await Promise.all([withKey(0), withKey(0)])).toEqual([annPrincipal, annPrincipal]);
  await expect(withKey(1)).rejects.toThrow(InvalidTokenError);
  expect(provider.downloads).toBe(1);

  provider.published = 2;
  vi.advanceTimersByTime(5000);
  expect([await withKey(1), await withKey(1, "")]).toEqual([annPrincipal, annPrincipal]);

  // Keys are refreshed after 10 minutes. If that fails, they are used for up to an hour after their download.
  provider.status = 500;
  vi.advanceTimersByTime(11 * 60_000);
  expect(await withKey(1)).toBe(annPrincipal);
  await expect(withKey(2)).rejects.toThrow(PrincipalUnavailableError);
  expect(provider.downloads).toBe(3);
  vi.advanceTimersByTime(60 * 60_000);
  await expect(withKey(1)).rejects.toThrow(PrincipalUnavailableError);

  // The provider recovers, and has withdrawn key 1.
  Object.assign(provider, { status: 200, published: 1 });
  vi.advanceTimersByTime(5000);
  expect(await withKey(0)).toBe(annPrincipal);
  await expect(withKey(1)).rejects.toThrow(InvalidTokenError);
});

it.each<[string, JwtOptions]>([
  ["no keys", { secrets: [] }],
  ["two kinds of key", { publicKeys }],
  ["a short secret", { secrets: ["short"] }],
  ["a public key as a secret", { secrets: publicKeys }],
  ["a file name as a key", { secrets: [], publicKeys: ["key.pem"] }],
  ["plain HTTP", { secrets: [], jwksUrl: "http://login.test/keys" }],
  ["claim and claims", { claim: "sub", claims: ["org"] }],
  ["no claims", { claims: [] }],
  ["a repeated claim", { claims: ["sub", "sub"] }],
  ["an invalid pointer", { claims: ["/a~"] }],
  ["no issuer", { issuer: "" }],
  ["no audience", { audience: "" }],
  ["two sources", { header: "X-Token", cookie: "jwt" }],
  ["an algorithm for other keys", { algorithms: ["RS256"] }],
])("rejects options with %s", (_, change) => {
  expect(() => jwtPrincipal({ ...checks, secrets: [secret], ...change })).toThrow(TypeError);
});
