import { readFile, writeFile } from "node:fs/promises";
import { text } from "node:stream/consumers";
import { type Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { type Client, createClient } from "../../../../../sdk/typescript/src/index";
import { keyFile } from "../../../../../sdk/typescript/src/node/key-file";
import { startHttp } from "../../../../../sdk/typescript/test/listen";
import { type IdentityProvider, signOn, startIdentityProvider } from "./identity-provider";
import { Installation } from "./installation";
import { launchBrowser, Visitor } from "./testbed";

const reason = ["--reason", "a test"];
/** A spreadsheet would round the first ID, and evaluate the second. */
const charged = ["90071992547409931234", "=1+1", "pay-3"];
const notCharged = "pay-4";

let provider: IdentityProvider;
let site: Installation;

beforeAll(async () => {
  provider = await startIdentityProvider({ Sam: ["shop-oncall"] });
  site = await Installation.create();
  await site.start("mail", (url) => [...provider.args(url), "--tenant-webhook-allow-hosts", "127.0.0.1"]);
});

afterAll(async () => {
  await site.stop();
  await provider.stop();
});

/** Starts a webhook receiver, and returns the event IDs that each path has received. */
async function startReceiver(): Promise<{ url: string; received: Map<string, Set<string>> }> {
  const received = new Map<string, Set<string>>();
  const server = await startHttp((request, reply) => {
    void text(request).then((body) => {
      const { data } = JSON.parse(body) as { data: { event_id: string } };
      received.set(request.url ?? "", (received.get(request.url ?? "") ?? new Set<string>()).add(data.event_id));
      reply.end();
    });
  });
  onTestFinished(() => server.close());
  return { url: server.url, received };
}

/** Adds the tenant "shop". Under its HOLD policy, an expired lease puts an event in doubt. "mail" is an idle second tenant. */
async function addTeam(receiver: string): Promise<void> {
  const shop = {
    name: "shop",
    strict: true,
    consumers: [{ name: "payments", on_lease_loss: "HOLD" }],
    groups: [{ name: "shop-oncall", scopes: ["read", "resolve"] }],
    webhook: { url: `${receiver}/shop` },
  };
  const mail = { name: "mail", consumers: [{ name: "letters" }], webhook: { url: `${receiver}/mail` } };
  await writeFile(site.path("tenants.yaml"), JSON.stringify({ tenants: [shop, mail] }));
  await site.warifu(["apply", "-f", "tenants.yaml", "--keys", "secrets", ...reason]);
  await site.warifu(["keys", "create", "--tenant", "shop", "--scope", "claim", "--out", "shop.key", ...reason]);
  for (const team of ["shop", "mail"])
    await site.warifu(["keys", "create", "--tenant", team, "--scope", "read", "--out", `${team}.read.key`, ...reason]);
}

async function acceptsKey(key: string): Promise<boolean> {
  const headers = { Authorization: `Bearer ${key.trim()}`, "Content-Type": "application/json" };
  const body = JSON.stringify({ consumer: "payments" });
  return (await fetch(`${site.url}/warifu.v1.ClaimService/GetPolicy`, { method: "POST", headers, body })).status !== 401;
}

/** Keeps eight workers busy until the old key has expired. Returns how many events they ran. */
async function rotateUnderLoad(client: Client): Promise<number> {
  const failures: unknown[] = [];
  const stop = new AbortController();
  let [sent, ran] = [0, 0];
  const work = async (): Promise<void> => {
    while (!stop.signal.aborted) {
      const event = { consumer: "payments", id: `order-${sent++}` };
      await client.do(event, () => ({ body: String(++ran) })).catch((error: unknown) => failures.push(error));
    }
  };
  const workers = Array.from({ length: 8 }, work);
  try {
    const old = await readFile(site.path("shop.key"), "utf8");
    await expect.poll(() => ran).toBeGreaterThan(0);
    await site.warifu(["keys", "rotate", "--tenant", "shop", "--out", "shop.key", "--overlap", "5s", ...reason]);
    // The balancer alternates between the two servers, so two requests check both.
    await expect.poll(async () => (await acceptsKey(old)) || (await acceptsKey(old))).toBe(false);
    const ranWithOldKey = ran;
    await expect.poll(() => ran + failures.length).toBeGreaterThan(ranWithOldKey + 100);
  } finally {
    stop.abort();
    await Promise.all(workers);
  }
  expect(failures).toEqual([]);
  expect(ran).toBe(sent);
  return ran;
}

/** Exports the claims in doubt, and uploads the file with an action in its first column. Only `notCharged` is retried. */
async function resolveFromFile(page: Page): Promise<void> {
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Export all that match" }).click();
  const [header, ...rows] = (await readFile(await (await download).path(), "utf8")).trimEnd().split("\n");
  const decided = [header, ...rows.map((row) => (row.includes(notCharged) ? "retry" : "resolve") + row)].join("\n");
  await page.getByRole("button", { name: "Resolve from a file…" }).click();
  await page.getByLabel("CSV file").setInputFiles({ name: "decided.csv", mimeType: "text/csv", buffer: Buffer.from(decided) });
  await page.getByText("3 to resolve, 1 to retry").waitFor();
  await page.getByRole("dialog").getByLabel("Reason").fill("checked at the provider");
  await page.getByRole("button", { name: "Apply", exact: true }).click();
  await page.getByText("3 resolved, 1 retried").waitFor();
}

/** Queries Prometheus. The job "warifu" scrapes the servers, and "team-NAME" scrapes one tenant's metrics. */
async function valueByJob(expression: string): Promise<Record<string, number>> {
  const samples = await site.query(`sum by (job) (${expression})`);
  return Object.fromEntries(samples.map((s) => [s.labels["job"] ?? "", s.value]));
}

test("a new team rotates its key, learns of its claims in doubt and resolves them", async () => {
  const receiver = await startReceiver();
  await addTeam(receiver.url);
  await site.startPrometheus(["shop", "mail"]);
  const client = createClient({ url: site.url, apiKey: keyFile(site.path("shop.key")) });
  onTestFinished(() => client.close());
  const ran = await rotateUnderLoad(client);

  // Four leases expire. Only the shop's webhook and metrics may report them.
  const inDoubt = [...charged, notCharged];
  for (const id of inDoubt) await client.claim({ consumer: "payments", id }, { leaseMs: 1000 });
  await expect.poll(() => receiver.received).toEqual(new Map([["/shop", new Set(inDoubt)]]));
  await expect.poll(() => valueByJob("warifu_consumer_in_doubt")).toEqual({ "team-shop": 4, "team-mail": 0 });
  await expect
    .poll(() => valueByJob('warifu_consumer_claims_total{decision="granted"}'))
    .toEqual({ "team-shop": ran + inDoubt.length, "team-mail": 0 });

  // The on-call engineer resolves them in the console.
  const browser = await launchBrowser();
  onTestFinished(() => browser.close());
  const visitor = await Visitor.in(browser, `${site.url}/console/`);
  await signOn(visitor.page, `${visitor.base}in-doubt?tenant=shop&consumer=payments`, "Sam");
  await resolveFromFile(visitor.page);
  await visitor.expectNoErrorsAndClose();

  // Only the event that was not charged runs again. Each resolution is audited, and no alert has paged.
  const redelivered = await Promise.all(inDoubt.map((id) => client.do({ consumer: "payments", id }, () => ({ body: "paid" }))));
  expect(redelivered.map((result) => result.decision)).toEqual(["DUPLICATE", "DUPLICATE", "DUPLICATE", "GRANTED"]);
  const audit = await site.warifu(["audit", "list", "--tenant", "shop"]);
  expect(audit.split("\n").filter((line) => line.includes("sam@example.com"))).toHaveLength(inDoubt.length);
  await expect.poll(() => valueByJob("warifu_consumer_in_doubt")).toEqual({ "team-shop": 0, "team-mail": 0 });
  expect([...receiver.received.keys()]).toEqual(["/shop"]);
  expect(await valueByJob("up")).toEqual({ warifu: 2, "team-shop": 1, "team-mail": 1 });
  expect(await site.query('count_over_time(ALERTS{severity="page",alertstate="firing"}[1h])')).toEqual([]);
});
