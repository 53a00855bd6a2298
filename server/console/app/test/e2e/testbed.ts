import { createClient, type Client } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { chromium, type Browser, type BrowserContext, type Page } from "playwright-core";
import { expect } from "vitest";
import { type DevServer, startDev } from "../../../../../sdk/typescript/src/testing/dev";
import { openDatabase } from "../../../../../sdk/typescript/test/pg/postgres";
import { hangTimeoutMs } from "../../../../../sdk/typescript/test/time";
import { ActivityService } from "../../src/gen/warifu/v1/activity_pb";
import { ClaimAdminService, TenantAdminService } from "../../src/gen/warifu/v1/admin_pb";
import { ClaimService } from "../../src/gen/warifu/v1/claim_pb";
import { GroupService } from "../../src/gen/warifu/v1/groups_pb";
import { PlatformAdminService } from "../../src/gen/warifu/v1/platform_pb";
import { SessionService } from "../../src/gen/warifu/v1/sessions_pb";

/** A running server. */
type Running = Pick<DevServer, "url" | "apiKey" | "stop">;

/** The servers of one store, and a browser. */
export interface Testbed {
  readonly server: Running;
  /** Every server on the store, starting with `server`. */
  readonly servers: readonly Running[];
  /** The URL of the PostgreSQL database, or "" on the embedded store. */
  readonly store: string;
  readonly browser: Browser;
  /** Returns API clients that bypass the console. */
  api(
    key?: string,
    url?: string,
  ): {
    activity: Client<typeof ActivityService>;
    claims: Client<typeof ClaimService>;
    admin: Client<typeof ClaimAdminService>;
    groups: Client<typeof GroupService>;
    sessions: Client<typeof SessionService>;
    tenant: Client<typeof TenantAdminService>;
    platform: Client<typeof PlatformAdminService>;
  };
  /** Reads the platform admin key that `warifu dev` stores next to its data. */
  platformKey(): Promise<string>;
  /** Stops all servers, then starts them on the same addresses. On PostgreSQL, it can add flags. */
  readonly restart: (args?: readonly string[]) => Promise<void>;
  readonly stop: () => Promise<void>;
}

const flags = [
  "--no-sandbox",
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

/** Starts Chromium's headless shell, which needs less CPU than the full browser. */
export function launchBrowser(): Promise<Browser> {
  const executablePath = process.env["WARIFU_CHROMIUM"] ?? "/usr/lib/chromium/chromium-headless-shell";
  return chromium.launch({ executablePath, args: flags });
}

/** The directory for screenshots. Without it, none are taken. */
const screenshotDirectory = process.env["WARIFU_SCREENSHOTS"];

// This run's WARIFU_ variables must not configure the server.
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("WARIFU_")));
const program = process.env["WARIFU_BINARY"] ?? "warifu";

/** Starts `warifu dev` on a database. It exits with this process at the latest, when its stdin pipe closes. */
async function startOn(store: string, directory: string, listen = "127.0.0.1:0", args: readonly string[] = []): Promise<Running> {
  const script =
    'exec 3<&0; "$0" dev "$@" & p=$!; (read -r _ <&3; kill -TERM $p 2>/dev/null) & wait $p';
  const child = spawn("/bin/sh", ["-c", script, program, "--store", store, "--listen", listen, ...args], {
    cwd: directory,
    env,
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(child, "close");
  // Keep reading its output, because a write to a closed pipe would kill the server.
  const banner = await new Promise<{ url: string; apiKey: string }>((resolve, reject) => {
    let text = "";
    child.stdout.setEncoding("utf8").on("data", (more: string) => {
      text += more;
      const url = /listens on (\S+)\n/.exec(text)?.[1];
      const apiKey = /API key +(\S+)\n/.exec(text)?.[1];
      if (url !== undefined && apiKey !== undefined) resolve({ url, apiKey });
    });
    child.on("close", () => reject(new Error(`warifu dev ended: ${text}`)));
  });
  return {
    ...banner,
    stop: async () => {
      child.stdin.end();
      await exited;
    },
  };
}

/** The servers of one store. */
interface Cluster extends Pick<Testbed, "server" | "servers" | "store" | "restart" | "stop"> {
  /** The directory of the key files. */
  readonly keys: string;
}

async function embeddedCluster(directory: string, args: readonly string[]): Promise<Cluster> {
  const server = await startDev({ args: ["--data", directory, ...args] });
  return { server, servers: [server], store: "", keys: directory, restart: () => server.restart(), stop: () => server.stop() };
}

async function postgresCluster(directory: string, count: number): Promise<Cluster> {
  const database = await openDatabase();
  execFileSync(program, ["migrate", "up", "--store", database.url], { cwd: directory, env, stdio: "pipe" });
  // The first server creates the key files, which the others share.
  const server = await startOn(database.url, directory);
  const servers = [server, ...(await Promise.all(Array.from({ length: count - 1 }, () => startOn(database.url, directory))))];
  let running = servers;
  const stopAll = (): Promise<unknown> => Promise.all(running.map((s) => s.stop()));
  return {
    server,
    servers,
    store: database.url,
    keys: join(directory, "warifu-data"),
    restart: async (args) => {
      await stopAll();
      running = await Promise.all(servers.map((s) => startOn(database.url, directory, new URL(s.url).host, args)));
    },
    stop: async () => {
      await stopAll();
      await database.stop();
    },
  };
}

export interface TestbedOptions {
  readonly args?: readonly string[];
  /** The store is a new PostgreSQL database. */
  readonly postgres?: boolean;
  /** The number of servers on PostgreSQL. Default: 1. */
  readonly servers?: number;
}

export async function startTestbed(options: TestbedOptions = {}): Promise<Testbed> {
  const directory = await mkdtemp(join(tmpdir(), "warifu-console-"));
  const { server, servers, store, keys, restart, stop } =
    options.postgres === true
      ? await postgresCluster(directory, options.servers ?? 1)
      : await embeddedCluster(directory, options.args ?? []);
  const browser = await launchBrowser();
  return {
    server,
    servers,
    store,
    restart,
    browser,
    platformKey: () => readFile(join(keys, "dev-platform.key"), "utf8").then((text) => text.trim()),
    api: (key = server.apiKey, url = server.url) => {
      const transport = createConnectTransport({
        baseUrl: url,
        interceptors: [
          (next) => (request) => {
            request.header.set("Authorization", `Bearer ${key}`);
            return next(request);
          },
        ],
      });
      return {
        activity: createClient(ActivityService, transport),
        claims: createClient(ClaimService, transport),
        admin: createClient(ClaimAdminService, transport),
        groups: createClient(GroupService, transport),
        sessions: createClient(SessionService, transport),
        tenant: createClient(TenantAdminService, transport),
        platform: createClient(PlatformAdminService, transport),
      };
    },
    stop: async () => {
      await browser.close();
      await stop();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

/** A user's browser page, and the errors and warnings that it has logged. */
export class Visitor {
  readonly errors: string[] = [];
  private constructor(
    readonly context: BrowserContext,
    readonly page: Page,
    readonly base: string,
  ) {}

  static at(testbed: Testbed, base = `${testbed.server.url}/console/`, size = { width: 1280, height: 800 }): Promise<Visitor> {
    return Visitor.in(testbed.browser, base, size);
  }

  static async in(browser: Browser, base: string, size = { width: 1280, height: 800 }): Promise<Visitor> {
    const context = await browser.newContext({ viewport: size, colorScheme: "light" });
    context.setDefaultTimeout(hangTimeoutMs);
    const page = await context.newPage();
    const visitor = new Visitor(context, page, base);
    page.on("pageerror", (error) => visitor.errors.push(error.message));
    page.on("console", (message) => {
      // Tests provoke 401 and 403 on purpose, and Chromium logs each one.
      if (["error", "warning"].includes(message.type()) && !/status of (401|403)/.test(message.text()))
        visitor.errors.push(message.text());
    });
    await page.addInitScript(() => {
      document.addEventListener("securitypolicyviolation", (event) => {
        // eslint-disable-next-line no-console -- this runs in the page, which reports through its console
        console.error(`policy: ${event.violatedDirective} ${event.blockedURI} ${event.sourceFile}:${event.lineNumber}`);
      });
    });
    return visitor;
  }

  async signIn(key: string, path = ""): Promise<void> {
    await this.page.goto(this.base + path, { waitUntil: "load" });
    await this.page.getByLabel("API key").fill(key);
    await this.page.getByRole("button", { name: "Sign in", exact: true }).click();
    await this.page.getByRole("banner").waitFor();
  }

  /** Pastes an ID into the header's search box and submits it. */
  async findEvent(id: string): Promise<void> {
    await this.page.getByRole("searchbox", { name: "Find an event by ID" }).fill(id);
    await this.page.keyboard.press("Enter");
    await this.page.waitForURL((url) => url.searchParams.get("id") === id);
  }

  async screenshot(name: string): Promise<void> {
    if (screenshotDirectory === undefined) return;
    mkdirSync(screenshotDirectory, { recursive: true });
    await this.page.screenshot({ path: join(screenshotDirectory, `${name}.png`) });
  }

  /** Asserts that the page had no error, warning or CSP violation, and closes it. */
  async expectNoErrorsAndClose(): Promise<void> {
    expect(this.errors).toEqual([]);
    await this.context.close();
  }
}
