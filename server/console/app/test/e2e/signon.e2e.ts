import { createSign, generateKeyPairSync } from "node:crypto";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer, type Server } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { startDev } from "../../../../../sdk/typescript/src/testing/dev";
import { listen } from "../../../../../sdk/typescript/test/listen";
import { launchBrowser, Visitor } from "./world";

const { privateKey, publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const part = (x: object): string => Buffer.from(JSON.stringify(x)).toString("base64url");

/** A provider at whose page everybody is Ann, of the group "owners". */
async function provider(): Promise<{ url: string; server: Server }> {
  let nonce = "";
  let url = "";
  const server = createServer((request, reply) => {
    const asked = new URL(request.url ?? "/", url);
    const json = (x: object): unknown => reply.setHeader("Content-Type", "application/json").end(JSON.stringify(x));
    switch (asked.pathname) {
      case "/.well-known/openid-configuration":
        return json({
          issuer: url,
          authorization_endpoint: `${url}/auth`,
          token_endpoint: `${url}/token`,
          jwks_uri: `${url}/keys`,
          id_token_signing_alg_values_supported: ["RS256"],
        });
      case "/keys":
        return json({ keys: [{ ...publicKey.export({ format: "jwk" }), kid: "k", alg: "RS256", use: "sig" }] });
      case "/auth": {
        nonce = asked.searchParams.get("nonce") ?? "";
        const back = `${asked.searchParams.get("redirect_uri") ?? ""}?code=c&state=${asked.searchParams.get("state") ?? ""}`;
        return reply.setHeader("Content-Type", "text/html").end(`<a href="${back}">I am Ann</a>`);
      }
      default: {
        const now = Math.floor(Date.now() / 1000);
        const claims = {
          iss: url,
          aud: "warifu",
          sub: "u1",
          iat: now,
          exp: now + 3600,
          nonce,
          email: "ann@example.com",
          email_verified: true,
          groups: ["owners"],
        };
        const body = `${part({ alg: "RS256", kid: "k" })}.${part(claims)}`;
        const idToken = `${body}.${createSign("RSA-SHA256").update(body).sign(privateKey).toString("base64url")}`;
        return json({ access_token: "a", token_type: "Bearer", id_token: idToken });
      }
    }
  });
  // Another site than the console's: cookies have to come back from one.
  url = `http://localhost:${await listen(server, "localhost")}`;
  return { url, server };
}

test("somebody signs on with a provider, and the audit log knows their name", async () => {
  const folder = await mkdtemp(join(tmpdir(), "warifu-signon-"));
  const { url, server } = await provider();
  await writeFile(join(folder, "secret"), "s3cret", { mode: 0o600 });
  const first = await startDev({ args: ["--data", join(folder, "data")] });
  const keyId = first.apiKey.split("_")[2] ?? "";
  const { host } = new URL(first.url);
  await first.stop();
  const dev = await startDev({
    args: [
      "--data",
      join(folder, "data"),
      "--listen",
      host,
      "--public-url",
      first.url,
      "--oidc-issuer",
      url,
      "--oidc-client-id",
      "warifu",
    ].concat(["--oidc-client-secret-file", join(folder, "secret"), "--oidc-group-keys", `owners=${keyId}`]),
  });
  const browser = await launchBrowser();
  try {
    const visitor = await Visitor.in(browser, `${dev.url}/console/`);
    const { page } = visitor;
    await page.goto(visitor.base, { waitUntil: "load" });
    await visitor.picture("sign-in");
    await page.getByRole("link", { name: "Sign in with SSO" }).click();
    await page.getByRole("link", { name: "I am Ann" }).click();
    await page.getByRole("heading", { name: "Overview" }).waitFor();
    await page.goto(`${visitor.base}consumers`);
    await page.getByRole("button", { name: "Declare a consumer" }).click();
    await page.getByRole("dialog").getByLabel("Name").fill("annes");
    await page.getByRole("dialog").getByLabel("Reason").fill("it is hers");
    await page.getByRole("button", { name: "Declare", exact: true }).click();
    await page.waitForURL(/name=annes/); // leaving earlier would cancel the request
    await page.goto(`${visitor.base}audit`);
    await page.getByText(`${keyId} (ann@example.com)`).waitFor();
    expect(await page.evaluate(() => document.cookie)).toBe("");
    await visitor.leave();
  } finally {
    await browser.close();
    await dev.stop();
    server.close();
    await rm(folder, { recursive: true, force: true });
  }
});
