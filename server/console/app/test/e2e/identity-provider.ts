import { execFile } from "node:child_process";
import { createSign, generateKeyPairSync, randomUUID } from "node:crypto";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import { type Page } from "playwright-core";
import { listen } from "../../../../../sdk/typescript/test/listen";

/** Each person's groups, by name. Ann's email address is ann@example.com. */
export type People = Readonly<Record<string, readonly string[]>>;

/** An OpenID Connect provider whose page lets the visitor choose who to be. */
export interface IdentityProvider {
  /** The server flags that enable this provider. `publicUrl` is where the browser returns. */
  readonly args: (publicUrl: string) => string[];
  readonly stop: () => Promise<void>;
}

const { privateKey, publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const part = (x: object): string => Buffer.from(JSON.stringify(x)).toString("base64url");

function idToken(issuer: string, name: string, groups: readonly string[], nonce: string | null): string {
  const iat = Math.floor(Date.now() / 1000);
  const email = `${name.toLowerCase()}@example.com`;
  const claims = { iss: issuer, aud: "warifu", sub: name, iat, exp: iat + 3600, nonce, email, email_verified: true, groups };
  const body = `${part({ alg: "RS256", kid: "k" })}.${part(claims)}`;
  return `${body}.${createSign("RSA-SHA256").update(body).sign(privateKey).toString("base64url")}`;
}

export async function startIdentityProvider(people: People): Promise<IdentityProvider> {
  const tokens = new Map<string, string>(); // by authorization code
  let url = "";
  const link = (query: URLSearchParams, name: string, groups: readonly string[]): string => {
    const code = randomUUID();
    tokens.set(code, idToken(url, name, groups, query.get("nonce")));
    return `<p><a href="${query.get("redirect_uri") ?? ""}?code=${code}&state=${query.get("state") ?? ""}">I am ${name}</a>`;
  };
  const server = createServer((request, reply) => {
    const { pathname, searchParams } = new URL(request.url ?? "/", url);
    const json = (x: object): unknown => reply.setHeader("Content-Type", "application/json").end(JSON.stringify(x));
    switch (pathname) {
      case "/.well-known/openid-configuration":
        return json({ issuer: url, authorization_endpoint: `${url}/auth`, token_endpoint: `${url}/token`, jwks_uri: `${url}/keys` });
      case "/keys":
        return json({ keys: [{ ...publicKey.export({ format: "jwk" }), kid: "k", alg: "RS256", use: "sig" }] });
      case "/auth": {
        const links = Object.entries(people).map(([name, groups]) => link(searchParams, name, groups));
        return reply.setHeader("Content-Type", "text/html").end(links.join(""));
      }
      default:
        return void text(request).then((form) =>
          json({ access_token: "a", token_type: "Bearer", id_token: tokens.get(new URLSearchParams(form).get("code") ?? "") }),
        );
    }
  });
  // A different site from the console's, because cookies must survive a cross-site redirect.
  url = `http://localhost:${await listen(server, "localhost")}`;
  return configure(url, () => Promise.resolve(void server.close()));
}

/** Describes a running provider whose client "warifu" has the secret "s3cret". */
export async function configure(url: string, stop: () => Promise<void>): Promise<IdentityProvider> {
  const folder = await mkdtemp(join(tmpdir(), "warifu-provider-"));
  const secret = join(folder, "secret");
  await writeFile(secret, "s3cret", { mode: 0o600 });
  const flags = ["--oidc-issuer", url, "--oidc-client-id", "warifu", "--oidc-client-secret-file", secret];
  return {
    args: (publicUrl) => ["--public-url", publicUrl, ...flags],
    stop: async () => {
      await stop();
      await rm(folder, { recursive: true, force: true });
    },
  };
}

/** Makes every session's last membership check older, because a test cannot wait for the next one. */
export async function ageSessions(store: string, minutes: number): Promise<void> {
  const doc = "convert_from(doc, 'UTF8')::jsonb";
  const checked = `coalesce(${doc}->>'checked', ${doc}->>'created')::bigint - ${minutes * 60_000_000}`;
  const aged = `convert_to((${doc} || jsonb_build_object('checked', ${checked}))::text, 'UTF8')`;
  await promisify(execFile)("psql", [store, "-c", `UPDATE registry_notes SET doc = ${aged} WHERE name LIKE 'console/session/%'`]);
}

/** Opens a console URL and signs in through the provider. */
export async function signOn(page: Page, url: string, name: string): Promise<void> {
  await page.goto(url, { waitUntil: "load" });
  await page.getByRole("link", { name: "Sign in with SSO" }).click();
  await page.getByRole("link", { name: `I am ${name}` }).click();
  await page.getByRole("banner").waitFor();
}
