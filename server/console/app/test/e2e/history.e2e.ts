import { type Page } from "playwright-core";
import { beforeAll, describe, expect, test } from "vitest";
import { Decision, OnLeaseLoss, State } from "../../src/gen/warifu/v1/claim_pb";
import { change, resolveReason, sendScenarios, type Scenario, traceId } from "./scenarios";
import { startTestbed, Visitor, type Testbed } from "./testbed";

/** The text of a consumer's card, and of each entry in its timeline, with whitespace collapsed. */
async function read(page: Page, consumer: string, eventId: string): Promise<{ card: string; entries: string[] }> {
  await expect.poll(() => page.getByTestId("event-id").textContent()).toBe(eventId);
  const card = page.getByRole("region", { name: consumer, exact: true });
  const collapse = (text: string): string => text.replace(/\s+/g, " ");
  return { card: collapse(await card.innerText()), entries: (await card.getByRole("listitem").allInnerTexts()).map(collapse) };
}

/** Matches a string that contains these patterns in this order. */
const inOrder = (...texts: string[]): unknown => expect.stringMatching(new RegExp(texts.join(".*")));

describe.each([
  { name: "two servers on PostgreSQL", options: { postgres: true, servers: 2 } },
  { name: "the embedded store", options: {} },
])("after a restart of $name", ({ options }) => {
  const target = (scenario: Scenario): { consumer: string; eventId: string } => ({
    consumer: scenario === "resolved" ? "payments" : "orders",
    eventId: `order-${scenario}`,
  });
  let testbed: Testbed;
  beforeAll(async () => {
    testbed = await startTestbed(options);
    return () => testbed.stop();
  });

  test("every server shows each event's full history without a click, and counts what was sent", async () => {
    // This sends one event for each scenario below. `sent.decisions` has the decision of every claim.
    const sent = await sendScenarios(testbed, target);
    await testbed.restart();
    const key = `API key checkout ${sent.workerKeyId}`;
    const succeeded = inOrder("Attempt 1 Succeeded", key, "worker-1", traceId);
    const expired = inOrder("Attempt 1 Lease expired", key, "worker-1");
    const resolved = inOrder("Resolved as completed", "on-call", sent.operatorKeyId, resolveReason);
    const stories: [Scenario, summary: RegExp, entries: unknown[]][] = [
      ["duplicate", /Attempt 1 completed.*3 deliveries/, [succeeded, inOrder("3 deliveries suppressed DUPLICATE", key)]],
      ["mismatch", /rejected as MISMATCH/, [succeeded, inOrder("1 delivery rejected MISMATCH", key, "worker-2")]],
      ["too-old", /rejected as TOO_OLD/, [inOrder("1 delivery rejected TOO_OLD", key, "worker-2", "Event time")]],
      ["takeover", /Attempt 2 completed/, [expired, inOrder("Attempt 2 Succeeded", "Took over from attempt 1", "worker-2")]],
      ["resolved", /An operator resolved/, [expired, resolved]],
    ];
    const total = (...of: Decision[]): number => sent.decisions.filter((d) => of.includes(d)).length;
    const tiles = {
      Claims: sent.decisions.length,
      Granted: total(Decision.GRANTED),
      Duplicates: total(Decision.DUPLICATE),
      Problems: total(Decision.MISMATCH, Decision.TOO_OLD),
    };
    for (const { url } of testbed.servers) {
      const visitor = await Visitor.at(testbed, `${url}/console/`);
      const { page } = visitor;
      await visitor.signIn(testbed.server.apiKey);
      for (const [name, want] of Object.entries(tiles)) {
        const value = page.getByRole("group", { name, exact: true }).getByTestId("value");
        await expect.poll(() => value.textContent(), { message: name }).toBe(String(want));
      }
      await page.getByRole("table", { name: "Recent problems" }).getByRole("link", { name: "order-mismatch" }).click();
      expect((await read(page, "orders", "order-mismatch")).entries).toHaveLength(2);
      for (const [scenario, summary, want] of stories) {
        const { consumer, eventId } = target(scenario);
        await visitor.findEvent(eventId);
        const { card, entries } = await read(page, consumer, eventId);
        expect(card, scenario).toMatch(summary);
        expect(entries, scenario).toEqual(want);
        await visitor.screenshot(`event-${scenario}`);
      }
      await visitor.expectNoErrorsAndClose();
    }
  });
});

describe("the event page", () => {
  let testbed: Testbed;
  beforeAll(async () => {
    testbed = await startTestbed();
    return () => testbed.stop();
  });
  const claim = (consumer: string, eventId: string, worker = "", key?: string, seconds = 600n): Promise<unknown> =>
    testbed.api(key).claims.claim({
      consumer, eventId, historyWorker: worker, attemptId: crypto.randomUUID(), lease: { seconds },
    });

  // `read` fails unless the page shows exactly the given event ID.
  test("keeps IDs intact through the search box, the claims filter and a reload, and shows names as text", async () => {
    const markup = "<img src=x onerror=alert(1)>";
    const ids = ["007", "1e3", "true", '{"a": [1]}', '"quoted"', " a+b %20&id=c#d ", "urn:order:1", "../é/注文?", markup];
    const { secret } = await testbed.api().tenant.createKey({ scopes: ["claim"], note: markup, change: change() });
    for (const id of ids) await claim("odd", id, `${markup}\u202e`, secret);
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(testbed.server.apiKey, "claims");
    for (const id of ids) {
      await visitor.findEvent(id);
      const { entries } = await read(page, "odd", id);
      expect(entries[0], id).toContain(`API key ${markup}`);
      expect(entries[0], id).toContain(`Worker ${markup}U+202E`);
    }
    expect(await page.locator("img").count()).toBe(0);
    // Each entry has the text typed into the claims filter, and the event ID that it must open.
    for (const [typed, id] of Object.entries({ "id:1e3": "1e3", " a+b %20&id=c#d ": " a+b %20&id=c#d " })) {
      await page.getByRole("link", { name: "Claims", exact: true }).click();
      await page.getByLabel("Search", { exact: true }).fill(typed);
      await page.keyboard.press("Enter");
      await page.waitForURL(/\/events\?/);
      await page.reload();
      await read(page, "odd", id);
    }
    // The event page has no filter of its own, so "/" goes to the header. The page offers to drop the trailing space.
    await page.keyboard.press("/");
    await page.keyboard.type("007 ");
    await page.keyboard.press("Enter");
    await page.getByRole("link", { name: "Search without it" }).click();
    await read(page, "odd", "007");
    await visitor.expectNoErrorsAndClose();
  });

  test("resolves a claim and adds the action to its timeline", async () => {
    const { tenant, claims } = testbed.api();
    await tenant.putConsumer({ name: "bank", policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: change() });
    // The lease of 1 s expires under the HOLD policy, so the claim is in doubt until an operator resolves it.
    await claim("bank", "transfer-1", "", undefined, 1n);
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(testbed.server.apiKey);
    const state = async (): Promise<unknown> => (await claims.lookup({ consumer: "bank", eventId: "transfer-1" })).record?.state;
    await expect.poll(state).toBe(State.IN_DOUBT);
    await visitor.findEvent("transfer-1");
    await page.getByRole("button", { name: "Allow retry…" }).click();
    await page.getByLabel("Reason").fill("no payment was made");
    await page.getByRole("button", { name: "Allow retry", exact: true }).click();
    await page.getByRole("listitem").filter({ hasText: /Released for retry.*no payment was made/ }).waitFor();
    expect(await state()).toBe(State.RELEASED);
    await visitor.expectNoErrorsAndClose();
  });

  // A reference is a searchable label on a claim. Here it is an HTTP caller's idempotency key, whose event ID is a hash.
  test("finds unfinished claims by their reference, and resolves only the chosen one", async () => {
    const { tenant, claims } = testbed.api();
    await tenant.putConsumer({ name: "api", policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: change() });
    const request = { consumer: "api", attemptId: crypto.randomUUID(), historyReference: "customer-key-4711", lease: { seconds: 1n } };
    const state = async (eventId: string): Promise<unknown> => (await claims.lookup({ consumer: "api", eventId })).record?.state;
    const [payment, refund] = [`http/v1/${"a1".repeat(32)}`, `http/v1/${"b2".repeat(32)}`];
    await claims.claim({ ...request, eventId: payment, historyOperation: "POST /payments" });
    await claims.claim({ ...request, eventId: refund, historyOperation: "POST /<b>\u202e" });
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    await visitor.signIn(testbed.server.apiKey, "claims");
    await page.getByRole("row").filter({ hasText: "POST /payments · customer-key-4711" }).waitFor();
    await expect.poll(() => state(refund)).toBe(State.IN_DOUBT);
    await visitor.findEvent(request.historyReference);
    const card = page.getByRole("region", { name: "api", exact: true }).filter({ hasText: "POST /<b>U+202E" });
    await card.getByRole("button", { name: "Allow retry…" }).click();
    await page.getByLabel("Reason").fill("no refund was made");
    await page.getByRole("button", { name: "Allow retry", exact: true }).click();
    await card.getByRole("listitem").filter({ hasText: "no refund was made" }).waitFor();
    expect([await state(payment), await state(refund)]).toEqual([State.IN_DOUBT, State.RELEASED]);
    await card.getByRole("button", { name: "Claim details" }).click();
    await page.getByRole("dialog").getByText(request.historyReference).waitFor();
    await visitor.expectNoErrorsAndClose();
  });

  test("shows a key only its own tenant and consumers, and lets a platform key choose among the tenants", async () => {
    const platformKey = await testbed.platformKey();
    const { platform, tenant } = testbed.api(platformKey);
    await platform.createTenant({ name: "acme", change: change() });
    const keyOf = async (name: string, consumerPrefix: string): Promise<string> =>
      (await tenant.createKey({ tenant: name, scopes: ["claim", "read"], consumerPrefix, change: change() })).secret;
    const [acme, team] = [await keyOf("acme", ""), await keyOf("dev", "team-")];
    // The event "shared" is claimed three times. Each worker's name shows its tenant and its consumer.
    await claim("team-a", "shared", "dev-team");
    await claim("other", "shared", "dev-other");
    await claim("other", "shared", "acme-other", acme);
    const workersOf = async (page: Page): Promise<unknown> => (await page.getByRole("main").innerText()).match(/(dev|acme)-\w+/g);

    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    // Columns: the API key, the URL and the workers that the page must show.
    const cases = [
      // A tenant's key cannot select another tenant through the URL.
      [acme, "events?id=shared&tenant=dev", ["acme-other"]],
      [team, "events?id=shared&tenant=acme", ["dev-team"]],
      [platformKey, "events?id=shared&tenant=dev", ["dev-other", "dev-team"]],
    ] as const;
    for (const [key, path, want] of cases) {
      await visitor.context.clearCookies();
      await visitor.signIn(key, path);
      await expect.poll(() => workersOf(page), { message: path }).toEqual(want);
    }
    await page.getByLabel("Clear tenant").click();
    await page.getByRole("table", { name: "Matches" }).getByRole("link", { name: "acme" }).click();
    await expect.poll(() => workersOf(page)).toEqual(["acme-other"]);
    // An earlier test claimed "007" in the tenant "dev", and the selected tenant is now "acme".
    await visitor.findEvent("007");
    await page.getByText("No history for this event ID").waitFor();
    await visitor.expectNoErrorsAndClose();
  });

  test("a key without the read scope, like the bootstrap key, gets no error", async () => {
    const { tenant } = testbed.api(await testbed.platformKey());
    const { secret } = await tenant.createKey({ scopes: ["admin:platform", "admin:tenant"], change: change() });
    const visitor = await Visitor.at(testbed);
    const { page } = visitor;
    const denied: string[] = [];
    page.on("response", (response) => response.status() === 403 && denied.push(response.url()));
    await visitor.signIn(secret);
    await page.getByRole("table", { name: "Tenants" }).getByRole("link", { name: "dev", exact: true }).click();
    await page.getByRole("table", { name: "Consumers" }).waitFor();
    await visitor.findEvent("007");
    await page.getByText("Your API key cannot read events").waitFor();
    expect(denied).toEqual([]);
    await visitor.expectNoErrorsAndClose();
  });
});
