import { beforeAll, describe, expect, test } from "vitest";
import { startHttp } from "../../../../../sdk/typescript/test/listen";
import { OnLeaseLoss, Outcome, State } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;

const uuid = (): string => crypto.randomUUID();

/** Completes an event with a JSON result. */
async function completeEvent(consumer: string, eventId: string, result: string): Promise<void> {
  const { claims } = testbed.api();
  const attemptId = uuid();
  const granted = await claims.claim({ consumer, eventId, attemptId, lease: { seconds: 60n } });
  if (granted.grant === undefined) throw new Error(`expected a grant, got the decision ${granted.decision}`);
  await claims.complete({
    consumer,
    eventId,
    attemptId,
    fence: granted.grant.fence,
    completion: { outcome: Outcome.SUCCEEDED, result: new TextEncoder().encode(result), contentType: "application/json" },
  });
}

/** Puts an event in doubt: its lease expires under the HOLD policy, which allows no new attempt until an operator decides. */
async function putInDoubt(consumer: string, eventId: string): Promise<void> {
  const { claims, tenant } = testbed.api();
  await tenant.putConsumer({
    name: consumer,
    policy: { onLeaseLoss: OnLeaseLoss.HOLD },
    change: { reason: "a test", changeId: uuid() },
  });
  await claims.claim({ consumer, eventId, attemptId: uuid(), lease: { seconds: 1n } });
  await expect.poll(async () => (await claims.lookup({ consumer, eventId })).record?.state).toBe(State.IN_DOUBT);
}

describe.each(["the embedded store", "PostgreSQL"] as const)("on %s", (store) => {
  beforeAll(async () => {
    testbed = await startTestbed({ postgres: store === "PostgreSQL" });
    return () => testbed.stop();
  });

  test("a new user finds a claim, reads its explanation, resolves one in doubt, and rotates a key", async () => {
    await completeEvent("shop", "order-17", '{"payment": 12345678901234567890}');
    await putInDoubt("bank", "transfer-1");
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(testbed.server.apiKey);
    await page.getByRole("heading", { name: "Overview" }).waitFor();
    await page.getByRole("link", { name: "Claims" }).click();
    await page.getByText("order-17").waitFor();
    await visitor.screenshot("claims");

    // Search for the completed claim. Its result keeps every digit of a number that a double cannot hold.
    await page.keyboard.press("/");
    await page.keyboard.type("consumer:shop id:order");
    await page.keyboard.press("Enter");
    await page.waitForURL(/consumer=shop/);
    await page.getByText("order-17").click();
    await page.getByText("The next claim returns DUPLICATE").waitFor();
    await page.getByText("12345678901234567890").waitFor();
    await visitor.screenshot("claim");
    const link = page.url();
    await page.keyboard.press("Escape");

    // Resolve the claim in doubt.
    await page.getByRole("link", { name: "In doubt" }).click();
    await page.getByText("transfer-1").click();
    await page.getByRole("button", { name: "Allow retry…" }).click();
    await page.getByLabel("Reason").fill("the bank knows nothing of it");
    await visitor.screenshot("decide");
    await page.getByRole("button", { name: "Allow retry", exact: true }).click();
    await page.getByText("The next claim returns GRANTED").waitFor();
    await page.keyboard.press("Escape");

    // Create a key, and rotate one.
    await page.getByRole("link", { name: "API keys" }).click();
    await page.getByRole("button", { name: "Create key" }).click();
    await page.getByLabel("Reason").fill("for the shop");
    await page.getByRole("button", { name: "Create", exact: true }).click();
    const first = await page.getByLabel("Secret").textContent();
    await page.getByRole("button", { name: "Done" }).click();
    await page.getByRole("row").filter({ hasNotText: "This session" }).getByRole("button", { name: "Rotate…" }).first().click();
    await page.getByLabel("Reason").fill("yearly");
    await page.getByRole("button", { name: "Rotate", exact: true }).click();
    const second = await page.getByLabel("Secret").textContent();
    await page.getByRole("button", { name: "Done" }).click();
    await visitor.screenshot("keys");
    expect(first).toMatch(/^wf_/);
    expect(second).toMatch(/^wf_/);
    expect(second).not.toBe(first);

    await page.getByRole("link", { name: "Audit log" }).click();
    await page.getByText("the bank knows nothing of it").waitFor();
    await page.getByText("yearly").waitFor();
    await visitor.screenshot("audit");

    // The URL is a permalink.
    await page.goto(link);
    await page.getByText("The next claim returns DUPLICATE").waitFor();
    await visitor.expectNoErrorsAndClose();
  });

  describe("hostile event IDs", () => {
    const ids = [
      "<img src=x onerror=alert(document.domain)>",
      '"><svg/onload=alert(1)>',
      "javascript:alert(1)",
      "a\u202eb",
      "two\nlines",
      "\u2028sep",
      "x".repeat(512),
      "{{constructor.constructor('alert(1)')()}}",
      "é 注文 😀",
    ];

    test("render as plain text in the list and in the drawer", async () => {
      for (const id of ids) await completeEvent("hostile", id, "<script>alert(1)</script>");
      const visitor = await Visitor.at(testbed);
      const { page } = visitor;
      page.on("dialog", (dialog) => {
        visitor.errors.push(`a dialogue: ${dialog.message()}`);
        void dialog.dismiss();
      });
      await visitor.signIn(testbed.server.apiKey, "claims?consumer=hostile");
      await page.getByText(`${ids.length} claims`, { exact: true }).waitFor();
      await visitor.screenshot("hostile");
      const rows = page.getByRole("row");
      expect(await rows.count()).toBe(ids.length + 1); // including the header row
      for (let i = 1; i <= ids.length; i++) {
        await rows.nth(i).getByRole("gridcell").nth(1).click();
        await page.getByText("The next claim returns DUPLICATE").waitFor();
        await page.getByRole("tab", { name: "Copy as" }).click();
        await page.keyboard.press("Escape");
        await page.getByText("The next claim returns DUPLICATE").waitFor({ state: "detached" });
      }
      expect(await page.locator("img, svg[onload], script:not([src])").count()).toBe(0);
      expect(await page.getByText("U+202E").count()).toBeGreaterThan(0);
      await visitor.expectNoErrorsAndClose();
    });
  });

  test("a read-only key sees no actions or admin pages, and signing out invalidates its cookie", async () => {
    await completeEvent("shop", "order-1", "1");
    const { tenant } = testbed.api();
    const created = await tenant.createKey({ scopes: ["read"], change: { reason: "a test", changeId: uuid() } });
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(created.secret, "claims?consumer=shop");
    await page.getByText("order-1").first().click();
    await page.getByText("The next claim returns DUPLICATE").waitFor();
    expect(await page.getByRole("button", { name: /Forget|Allow retry|Mark as/ }).count()).toBe(0);
    await page.keyboard.press("Escape");
    expect(await page.getByRole("link", { name: "API keys" }).count()).toBe(0);
    await page.goto(`${visitor.base}keys`);
    await page.getByText("permission_denied", { exact: true }).waitFor();
    await visitor.screenshot("refused");

    // Signing out ends the session on the server, so the old cookie no longer works.
    const before = await visitor.context.cookies();
    await page.getByRole("button", { name: "Account and preferences" }).click();
    await page.getByRole("menuitem", { name: "Sign out" }).click();
    await page.getByLabel("API key").waitFor();
    await visitor.context.addCookies(before);
    await page.reload();
    await page.getByLabel("API key").waitFor();
    await visitor.expectNoErrorsAndClose();
  });

  test("an operator can assign and resolve claims, but cannot open admin pages", async () => {
    await putInDoubt("bank-b", "transfer-9");
    const { tenant } = testbed.api();
    const created = await tenant.createKey({ scopes: ["read", "resolve"], change: { reason: "a test", changeId: uuid() } });
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(created.secret, "in-doubt");
    await page.getByText("transfer-9").click();
    await page.getByRole("button", { name: "Assign…" }).click();
    await page.getByLabel("Assignee", { exact: true }).fill("Ann <b>on call</b>");
    await page.getByLabel(/Reason/).fill("an operator has the phone");
    await page.getByRole("button", { name: "Assign", exact: true }).click();
    await page.getByText(/Assigned to .* since/).waitFor();
    await visitor.screenshot("assigned");
    await page.keyboard.press("Escape");
    await page.getByRole("radiogroup").getByText("Unassigned").click();
    await page.waitForURL(/whose=nobody/);
    await page.getByText("transfer-9").waitFor({ state: "detached" });
    await page.getByRole("radiogroup").getByText("Assigned", { exact: true }).click();
    await page.getByRole("row", { name: /transfer-9 Ann <b>on call<\/b>/ }).click();
    await page.getByRole("button", { name: "Allow retry…" }).click();
    await page.getByLabel(/Reason/).fill("an operator asked the bank");
    await page.getByRole("button", { name: "Allow retry", exact: true }).click();
    await page.getByText("The next claim returns GRANTED").waitFor();
    const log = await tenant.listAudit({});
    const entryOf = (reason: string): unknown[] => {
      const entry = log.entries.find((e) => e.reason === reason);
      return [entry?.actor, entry?.action];
    };
    expect(entryOf("an operator asked the bank")).toEqual([created.key?.id, "claim.retry"]);
    expect(entryOf("an operator has the phone")).toEqual([created.key?.id, "claim.assign"]);
    expect((await testbed.api().admin.listAssignments({})).assignments).toEqual([]);
    await page.keyboard.press("Escape");
    for (const name of ["API keys", "Consumers", "Audit log", "Usage", "Tenants"])
      expect(await page.getByRole("link", { name, exact: true }).count(), name).toBe(0);
    for (const path of ["keys", "consumers", "audit", "usage"]) {
      await page.goto(`${visitor.base}${path}`);
      await page.getByText("permission_denied", { exact: true }).first().waitFor();
    }
    await visitor.expectNoErrorsAndClose();
  });

  test("revoking a key ends its session, and signing in again returns to the same page", async () => {
    const { tenant } = testbed.api();
    const created = await tenant.createKey({ scopes: ["read"], change: { reason: "a test", changeId: uuid() } });
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    // A background request after the revocation would sign the user out before the click below.
    await page.addInitScript(() => localStorage.setItem("warifu-refresh", "0"));
    await visitor.signIn(created.secret, "claims?consumer=unused&state=COMPLETED");
    await page.getByText("No matching claims").waitFor();
    await tenant.revokeKey({
      id: created.key?.id ?? "",
      change: { reason: "a test", changeId: uuid(), expectedVersion: created.key?.version ?? 0n },
    });
    await page.getByRole("link", { name: "In doubt" }).click();
    await page.getByLabel("API key").fill(testbed.server.apiKey);
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByRole("heading", { name: "In doubt" }).waitFor();
    await visitor.expectNoErrorsAndClose();
  });

  test("other sites can neither frame the console nor post to it", async () => {
    const visitor = await Visitor.at(testbed);
    await visitor.signIn(testbed.server.apiKey);
    const [cookie] = await visitor.context.cookies();
    expect(cookie).toMatchObject({ name: "__Host-warifu-session", httpOnly: true, secure: true, sameSite: "Strict", path: "/" });
    expect(await visitor.page.evaluate(() => document.cookie)).toBe("");

    // "localhost" is another site than 127.0.0.1, on the same machine.
    await using other = await startHttp((_, reply) => {
      reply.setHeader("Content-Type", "text/html").end(`<iframe src="${visitor.base}"></iframe>`);
    }, "localhost");
    const page = await visitor.context.newPage();
    await page.goto(other.url);
    await page.waitForLoadState("networkidle");
    // Chromium shows its error page in a frame that it refuses to load.
    expect(page.frames().map((frame) => frame.url())).toContain("chrome-error://chromewebdata/");
    // The other site tries to create a key, with and without a preflight. The number of keys must not change.
    const method = `${visitor.base}api/warifu.v1.TenantAdminService/CreateKey`;
    const before = (await testbed.api().tenant.listKeys({})).keys.length;
    await page.evaluate(async (url) => {
      const body = JSON.stringify({ scopes: ["read"], change: { reason: "theft" } });
      for (const credentials of ["include", "omit"] as const) {
        await fetch(url, { method: "POST", mode: "no-cors", credentials, headers: { "Content-Type": "text/plain" }, body }).catch(
          () => undefined,
        );
      }
      const request = fetch(url, {
        method: "POST",
        credentials: "include",
        headers: { "Content-Type": "application/json", "Connect-Protocol-Version": "1" },
        body,
      });
      await request.then(
        () => {
          throw new Error("a cross-site request succeeded");
        },
        () => undefined,
      );
    }, method);
    expect((await testbed.api().tenant.listKeys({})).keys.length).toBe(before);
    // A cross-site sign-out is refused too, so the visitor is still signed in after a reload.
    const refused = await fetch(`${visitor.base}session`, {
      method: "DELETE",
      headers: { "Sec-Fetch-Site": "cross-site", Cookie: `${cookie?.name}=${cookie?.value}` },
    });
    expect(refused.status).toBe(403);
    await page.close();
    await visitor.page.reload();
    await visitor.page.getByRole("banner").waitFor();
    await visitor.expectNoErrorsAndClose();
  });

  test("the playground shows the decisions for a claim, a mismatch, a redelivery and a crash", async () => {
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(testbed.server.apiKey, "playground");
    await page.getByRole("button", { name: "Claim", exact: true }).click();
    await page.getByText(/^GRANTED, fence/).waitFor();
    await page.getByRole("button", { name: "Send different content" }).click();
    await page.getByText("MISMATCH", { exact: true }).waitFor();
    await page.getByRole("button", { name: "Redeliver" }).click();
    await page.getByText("IN_PROGRESS", { exact: true }).waitFor();
    await page.getByRole("button", { name: "Complete" }).click();
    await page.getByText("OK", { exact: true }).waitFor();
    await page.getByRole("button", { name: "Redeliver" }).click();
    await page.getByText("DUPLICATE, with the result “reserved 3”").waitFor();
    await visitor.screenshot("playground");

    await page.getByRole("button", { name: "New event" }).click();
    await page.getByRole("button", { name: "Crash a worker" }).click();
    await page.getByText("worker A crashes").waitFor();
    await page
      .getByText(/^GRANTED, fence/)
      .nth(1)
      .waitFor();
    await visitor.expectNoErrorsAndClose();
  });
});
