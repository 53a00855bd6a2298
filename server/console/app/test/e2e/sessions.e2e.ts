import { afterAll, beforeAll, expect, test } from "vitest";
import { ageSessions, type IdentityProvider, signOn, startIdentityProvider } from "./identity-provider";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let provider: IdentityProvider;
let testbed: Testbed;

// This provider issues no refresh tokens, so the server can recheck a session only by sending its browser to the provider.
// `ageSessions` makes that check due. The provider's page has a link "I am NAME" for each person.
beforeAll(async () => {
  provider = await startIdentityProvider({ Ann: ["devs"], Bob: ["devs"], Cat: ["devs"], Gil: [] });
  testbed = await startTestbed({ postgres: true });
  await testbed.restart(provider.args(testbed.server.url));
  const { groups } = testbed.api(await testbed.platformKey());
  for (const group of ["devs", "email:Gil@example.com"])
    await groups.putGroupBinding({ tenant: "dev", group, scopes: ["read"], change: { reason: "a test" } });
});

afterAll(async () => {
  await testbed.stop();
  await provider.stop();
});

async function signedOn(name: string, path = ""): Promise<Visitor> {
  const visitor = await Visitor.at(testbed);
  await signOn(visitor.page, visitor.base + path, name);
  return visitor;
}

test("an admin finds a person's sessions and ends them", async () => {
  const [laptop, phone, other] = [await signedOn("Ann"), await signedOn("Ann"), await signedOn("Gil")];
  const admin = await Visitor.at(testbed);
  const { page } = admin;
  await admin.signIn(testbed.server.apiKey, "sessions");
  await page.getByRole("row", { name: /gil@example.com/ }).waitFor();
  await admin.screenshot("sessions");
  await page.getByLabel("Filter sessions").fill("ANN");
  await expect.poll(() => page.getByRole("button", { name: "End…" }).count()).toBe(2);
  // Ending one of Ann's two sessions ends both, and leaves Gil's.
  await page.getByRole("button", { name: "End…" }).first().click();
  await page.getByRole("dialog").getByLabel("Reason").fill("left the company");
  await page.getByRole("button", { name: "End", exact: true }).click();
  await page.getByText("No session matches").waitFor();

  for (const ended of [laptop, phone]) await ended.page.getByRole("link", { name: "Sign in with SSO" }).waitFor();
  await other.page.reload();
  await other.page.getByRole("banner").waitFor();
  expect((await testbed.api().tenant.listAudit({})).entries[0]).toMatchObject({
    action: "session.end", target: "ann@example.com",
  });
  for (const visitor of [laptop, phone, other, admin]) await visitor.expectNoErrorsAndClose();
});

test("without a refresh token, the browser confirms the same session and returns to its page", async () => {
  const visitor = await signedOn("Bob", "in-doubt?tenant=dev");
  const sessionIds = async (): Promise<string[]> =>
    (await testbed.api().sessions.listSessions({ search: "bob" })).sessions.map((s) => s.id);
  const before = await sessionIds();
  await ageSessions(testbed.store, 15);
  await visitor.page.getByRole("link", { name: "I am Bob" }).click();
  await visitor.page.getByRole("heading", { name: "In doubt" }).waitFor();
  expect(await sessionIds()).toEqual(before);
  await visitor.expectNoErrorsAndClose();
});

test("a tab that the provider does not confirm can still reach the sign-in page", async () => {
  const visitor = await signedOn("Cat");
  await ageSessions(testbed.store, 15);
  await visitor.page.getByRole("link", { name: "I am Cat" }).waitFor();
  await visitor.page.goto(visitor.base);
  await visitor.page.getByLabel("API key").waitFor();
  await visitor.expectNoErrorsAndClose();
});
