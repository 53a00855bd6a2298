import { type Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import { type IdentityProvider, signOn, startIdentityProvider } from "./identity-provider";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const change = { reason: "a test" };
let provider: IdentityProvider;
let testbed: Testbed;
let operator: ReturnType<Testbed["api"]>;
/** The key that `oidc_group_keys` names. */
let ownersKey: string;

// The browser uses the first server, and the operator the second. A group gets its rights from a binding to a tenant, or from
// the API key that --oidc-group-keys maps it to.
beforeAll(async () => {
  provider = await startIdentityProvider({ Ann: ["owners"], Bob: ["shop-devs", "shop-leads", "bank-devs"], Olga: ["ops", "shop-devs"] });
  testbed = await startTestbed({ postgres: true, servers: 2 });
  const platformKey = await testbed.platformKey();
  operator = testbed.api(platformKey, testbed.servers[1]?.url);
  ownersKey = (await operator.tenant.createKey({ tenant: "dev", scopes: ["read", "admin:tenant"], change })).key?.id ?? "";
  // The third part of a key's secret is its ID.
  const groupKeys = `owners=${ownersKey},ops=${platformKey.split("_")[2] ?? ""}`;
  await testbed.restart([...provider.args(testbed.server.url), "--oidc-group-keys", groupKeys]);
  for (const name of ["shop", "bank"]) await operator.platform.createTenant({ name, change });
  await operator.groups.putGroupBinding({ tenant: "shop", group: "shop-devs", scopes: ["read"], change });
  await operator.groups.putGroupBinding({ tenant: "shop", group: "shop-leads", scopes: ["admin:tenant"], change });
});

afterAll(async () => {
  await testbed.stop();
  await provider.stop();
});

async function declareConsumer(page: Page, name: string): Promise<void> {
  await page.getByRole("button", { name: "Declare a consumer" }).click();
  await page.getByRole("dialog").getByLabel("Name").fill(name);
  await page.getByRole("dialog").getByLabel("Reason").fill("a test");
  await page.getByRole("button", { name: "Declare", exact: true }).click();
}

async function consumersOf(tenant: string): Promise<string[]> {
  return (await operator.tenant.listConsumers({ tenant })).consumers.map((c) => c.name);
}

test("a group that the settings map to a key stays signed in through rotations", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await signOn(page, visitor.base, "Ann");
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  expect(page.url()).toBe(`${visitor.base}overview?tenant=dev`);
  // Rotate the group's key twice. Ann's next change must succeed, and be audited under the newest key.
  let id = ownersKey;
  for (let i = 0; i < 2; i++)
    id = (await testbed.api().tenant.rotateKey({ id, overlap: { seconds: 0n }, change })).key?.id ?? "";
  await page.goto(`${visitor.base}consumers`);
  await declareConsumer(page, "annes");
  await page.waitForURL(/name=annes/); // leaving earlier would cancel the request
  await page.goto(`${visitor.base}audit`);
  await page.getByText(`${id} (ann@example.com)`).waitFor();
  expect(await page.evaluate(() => document.cookie)).toBe("");
  await visitor.expectNoErrorsAndClose();
});

test("a platform admin binds a group, and can act as a member", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await signOn(page, `${visitor.base}groups?tenant=bank`, "Olga");
  await page.getByRole("button", { name: "Bind a group" }).click();
  await page.getByRole("dialog").getByRole("textbox", { name: "Group" }).fill("bank-devs");
  await page.getByRole("dialog").getByLabel("admin:tenant:").check();
  await page.getByRole("dialog").getByLabel("Reason").fill("a new team");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("row", { name: /bank-devs/ }).getByText("read, admin:tenant").waitFor();
  await visitor.screenshot("groups");

  await page.goto(`${visitor.base}overview?tenant=shop`);
  await page.getByRole("button", { name: "Account and preferences" }).click();
  await page.getByRole("menuitem", { name: "Act as a member of shop" }).click();
  await page.getByTitle("Tenant", { exact: true }).getByText("shop").waitFor();
  await page.getByRole("link", { name: "Claims", exact: true }).click();
  await page.waitForURL(/claims\?tenant=shop&as=member$/);
  expect(await page.getByRole("link", { name: "Tenants" }).count()).toBe(0);
  await visitor.expectNoErrorsAndClose();
});

test("a member of two teams works in two tabs, until one binding is removed", async () => {
  const visitor = await Visitor.at(testbed);
  const [shop, bank] = [visitor.page, await visitor.context.newPage()];
  // A deep link survives the round trip to the provider.
  const deepLink = `${visitor.base}events?tenant=shop&id=a%26b%2F%C3%A9+1`;
  await signOn(shop, deepLink, "Bob");
  expect(Object.fromEntries(new URL(shop.url()).searchParams)).toEqual({ tenant: "shop", id: "a&b/é 1" });
  expect(new URL(shop.url()).pathname).toBe("/console/events");
  await shop.getByRole("link", { name: "Consumers" }).click();

  // Each tab keeps its own tenant.
  await bank.goto(`${visitor.base}consumers?tenant=shop`);
  await bank.getByRole("combobox", { name: "Tenant" }).click();
  await bank.getByRole("option", { name: "bank" }).click();
  await bank.waitForURL(/consumers\?tenant=bank$/);
  await declareConsumer(bank, "loans");
  await declareConsumer(shop, "orders");
  await expect.poll(async () => [await consumersOf("shop"), await consumersOf("bank")]).toEqual([["orders"], ["loans"]]);
  expect((await operator.tenant.listAudit({ tenant: "shop" })).entries[0]?.actor).toBe("sso (bob@example.com)");
  await visitor.screenshot("tenant-switcher");

  // Bob removes the binding that gives him access to "bank".
  await bank.goto(`${visitor.base}groups?tenant=bank`);
  await bank.getByRole("button", { name: "Unbind…" }).click();
  expect(await bank.getByRole("button", { name: "Bind a group" }).count()).toBe(0);
  await bank.getByRole("dialog").getByLabel("Type the group to confirm").fill("bank-devs");
  await bank.getByRole("dialog").getByLabel("Reason").fill("the team has moved");
  await bank.getByRole("dialog").getByRole("button", { name: "Unbind" }).click();
  await bank.getByRole("heading", { name: "No access to this tenant" }).waitFor();
  await bank.getByRole("link", { name: "Open shop" }).click();
  await bank.waitForURL(/overview\?tenant=shop$/);
  await visitor.expectNoErrorsAndClose();
});

test("a tab does not act for the key that another tab signed in with", async () => {
  const visitor = await Visitor.at(testbed);
  await visitor.signIn(testbed.server.apiKey, "consumers");
  const { secret } = await operator.tenant.createKey({ tenant: "bank", scopes: ["admin:tenant"], change });
  // The second tab replaces the shared session. The first pauses its auto-refresh, so that it does not notice.
  const other = await visitor.context.newPage();
  await other.goto(visitor.base);
  await other.getByRole("button", { name: "Account and preferences" }).click();
  await visitor.page.getByRole("button", { name: /^Auto-refresh/ }).click();
  await visitor.page.getByRole("menuitemradio", { name: "Paused" }).click();
  await other.getByRole("menuitem", { name: "Sign out" }).click();
  await other.getByLabel("API key").fill(secret);
  await other.getByRole("button", { name: "Sign in", exact: true }).click();
  await other.getByRole("banner").waitFor();

  // The first tab still shows "dev". Its change must not reach "bank", and the tab must then show the new tenant.
  await declareConsumer(visitor.page, "meant-for-dev");
  await visitor.page.getByTitle("Tenant", { exact: true }).getByText("bank").waitFor();
  expect(await consumersOf("bank")).not.toContain("meant-for-dev");
  await visitor.expectNoErrorsAndClose();
});

test("a key that one server has just rotated works on the other", async () => {
  let id = (await operator.tenant.createKey({ tenant: "dev", scopes: ["claim"], change })).key?.id ?? "";
  for (let i = 0; i < 10; i++) {
    const { key, secret } = await operator.tenant.rotateKey({ tenant: "dev", id, change });
    const claim = { consumer: "rotation", eventId: `event-${i}`, attemptId: crypto.randomUUID() };
    expect((await testbed.api(secret).claims.claim(claim)).grant).toBeDefined();
    id = key?.id ?? "";
  }
});
