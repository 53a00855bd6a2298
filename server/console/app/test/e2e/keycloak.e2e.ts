import { afterAll, beforeAll, expect, test } from "vitest";
import { ageSessions, configure, type IdentityProvider } from "./identity-provider";
import { startKeycloak, type Keycloak } from "./keycloak";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const change = { reason: "a test" };
let keycloak: Keycloak;
let provider: IdentityProvider;
let testbed: Testbed;
let groupId: string;

// The realm has Keycloak's defaults and the settings from the manual. It also accepts each refresh token only once.
// The server rechecks a session's groups with Keycloak periodically. `ageSessions` makes the last check that many minutes older.
beforeAll(async () => {
  [keycloak, testbed] = await Promise.all([startKeycloak(), startTestbed({ postgres: true, servers: 2 })]);
  provider = await configure(`${keycloak.url}/realms/corp`, keycloak.stop);
  const config = { "claim.name": "groups", "full.path": "false", "id.token.claim": "true" };
  await keycloak.admin("POST", "", { realm: "corp", enabled: true, revokeRefreshToken: true });
  await keycloak.admin("POST", "/corp/clients", {
    clientId: "warifu",
    secret: "s3cret",
    redirectUris: [`${testbed.server.url}/console/oidc/callback`],
    protocolMappers: [{ name: "groups", protocol: "openid-connect", protocolMapper: "oidc-group-membership-mapper", config }],
  });
  groupId = await keycloak.admin("POST", "/corp/groups", { name: "shop-leads" });
  await testbed.restart(provider.args(testbed.server.url));
  const { groups } = testbed.api(await testbed.platformKey());
  await groups.putGroupBinding({ tenant: "dev", group: "shop-leads", scopes: ["read", "admin:tenant"], change });
});

afterAll(async () => {
  await testbed.stop();
  await provider.stop();
});

/** Creates a user, whose address is not verified, and signs in. */
async function signInAsNew(username: string, groups = ["shop-leads"]): Promise<{ visitor: Visitor; id: string }> {
  const id = await keycloak.admin("POST", "/corp/users", {
    username,
    groups,
    enabled: true,
    email: `${username}@example.com`,
    firstName: "A",
    lastName: "B",
    credentials: [{ type: "password", value: "password" }],
  });
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await page.goto(`${visitor.base}consumers?tenant=dev`);
  await page.getByRole("link", { name: "Sign in with SSO" }).click();
  await page.getByLabel("Username or email").fill(username);
  await page.getByLabel("Password", { exact: true }).fill("password");
  await page.getByRole("button", { name: "Sign In" }).click();
  await page.waitForURL(`${visitor.base}**`);
  return { visitor, id };
}

/** Requests the visitor's session three times at once from each server, and returns the distinct HTTP statuses. */
async function sessionStatuses(visitor: Visitor): Promise<number[]> {
  const cookie = (await visitor.context.cookies()).map((c) => `${c.name}=${c.value}`).join("; ");
  const urls = [...testbed.servers, ...testbed.servers, ...testbed.servers].map((s) => `${s.url}/console/session`);
  const responses = await Promise.all(urls.map((url) => fetch(url, { headers: { cookie } })));
  return [...new Set(responses.map((r) => r.status))];
}

async function minutesSinceCheck(username: string): Promise<number> {
  const { sessions } = await testbed.api().sessions.listSessions({ search: username });
  return Math.round((Date.now() / 1000 - Number(sessions[0]?.checkedAt?.seconds)) / 60);
}

test("a user of a new realm signs in, and the audit log has a readable name", async () => {
  const { visitor, id } = await signInAsNew("ann");
  const { page } = visitor;
  await page.getByRole("button", { name: "Declare a consumer" }).click();
  await page.getByRole("dialog").getByLabel("Name").fill("orders");
  await page.getByRole("dialog").getByLabel("Reason").fill("a test");
  await page.getByRole("button", { name: "Declare", exact: true }).click();
  await page.waitForURL(/name=orders/);
  await page.goto(`${visitor.base}audit`);
  await page.getByText(`sso (${id}, ann@example.com)`).waitFor();
  await visitor.context.close();
});

test("a user without a group is told that the provider reported none", async () => {
  const { visitor } = await signInAsNew("nora", []);
  await visitor.page.getByText("reported no groups").waitFor();
  await visitor.context.close();
});

test("a member stays signed in through checks on two servers", async () => {
  const { visitor } = await signInAsNew("bob");
  for (let round = 0; round < 3; round++) {
    await ageSessions(testbed.store, 60);
    // Wait until a server has rechecked the session, or has ended it. Only the first outcome passes the check below.
    await expect
      .poll(async () => [await sessionStatuses(visitor), (await minutesSinceCheck("bob")) < 15])
      .toSatisfy(([statuses, checked]: [number[], boolean]) => checked || statuses.some((status) => status !== 200));
    expect(await sessionStatuses(visitor)).toEqual([200]);
  }
  await visitor.context.close();
});

// Columns: name, and the method, path and body of the admin request that changes the user at Keycloak.
test.each([
  ["leaves the group", "DELETE", () => `/groups/${groupId}`, undefined],
  ["is disabled", "PUT", () => "", { enabled: false }],
  ["is deleted", "DELETE", () => "", undefined],
  ["is signed out at Keycloak", "POST", () => "/logout", undefined],
])("a user who %s loses access at the next check", async (what, method, path, body) => {
  const { visitor, id } = await signInAsNew(what.replaceAll(" ", "-").toLowerCase());
  await visitor.page.getByRole("banner").waitFor();
  await keycloak.admin(method, `/corp/users/${id}${path()}`, body);
  await ageSessions(testbed.store, 5);
  await expect.poll(() => sessionStatuses(visitor)).toEqual([401]);
  await visitor.page.reload();
  await visitor.page.getByRole("link", { name: "Sign in with SSO" }).waitFor();
  await visitor.context.close();
});

test("sign-on works if the realm has a groups scope that the client may not request", async () => {
  await keycloak.admin("POST", "/corp/client-scopes", { name: "groups", protocol: "openid-connect" });
  await testbed.restart(provider.args(testbed.server.url)); // servers keep the discovery document
  const { visitor } = await signInAsNew("carl");
  await visitor.page.getByRole("heading", { name: "Consumers" }).waitFor();
  await visitor.context.close();
});
