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

/** A server, and a browser in which somebody may sign in. */
export interface World {
  readonly server: Running;
  /** Every server on the store, starting with `server`. */
  readonly servers: readonly Running[];
  /** The URL of the PostgreSQL database, or "" on the embedded store. */
  readonly store: string;
  readonly browser: Browser;
  /** The API with a key, without the console. */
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
  /** The key of the platform that `warifu dev` keeps beside its data. */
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

/** Where pictures are kept; nowhere unless somebody says so. */
const pictures = process.env["WARIFU_SCREENSHOTS"];

// Variables of this run are about other things than that server.
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("WARIFU_")));
const program = process.env["WARIFU_BINARY"] ?? "warifu";

/** `warifu dev` over a database. It ends with this process at the latest: it is told by the end of a pipe. */
async function startOn(store: string, folder: string, listen = "127.0.0.1:0", args: readonly string[] = []): Promise<Running> {
  const script =
    'exec 3<&0; "$0" dev "$@" & p=$!; (read -r _ <&3; kill -TERM $p 2>/dev/null) & wait $p';
  const child = spawn("/bin/sh", ["-c", script, program, "--store", store, "--listen", listen, ...args], {
    cwd: folder,
    env,
    stdio: ["pipe", "pipe", "inherit"],
  });
  const exited = once(child, "close");
  // Its output is read to the end: a server that nobody hears is ended by its next word.
  const said = await new Promise<{ url: string; apiKey: string }>((resolve, reject) => {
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
    ...said,
    stop: async () => {
      child.stdin.end();
      await exited;
    },
  };
}

/** The servers of one store. */
interface Cluster extends Pick<World, "server" | "servers" | "store" | "restart" | "stop"> {
  /** The directory of the key files. */
  readonly keys: string;
}

async function embeddedCluster(folder: string, args: readonly string[]): Promise<Cluster> {
  const server = await startDev({ args: ["--data", folder, ...args] });
  return { server, servers: [server], store: "", keys: folder, restart: () => server.restart(), stop: () => server.stop() };
}

async function postgresCluster(folder: string, count: number): Promise<Cluster> {
  const database = await openDatabase();
  execFileSync(program, ["migrate", "up", "--store", database.url], { cwd: folder, env, stdio: "pipe" });
  // The first server creates the key files, which the others share.
  const server = await startOn(database.url, folder);
  const servers = [server, ...(await Promise.all(Array.from({ length: count - 1 }, () => startOn(database.url, folder))))];
  let running = servers;
  const stopAll = (): Promise<unknown> => Promise.all(running.map((s) => s.stop()));
  return {
    server,
    servers,
    store: database.url,
    keys: join(folder, "warifu-data"),
    restart: async (args) => {
      await stopAll();
      running = await Promise.all(servers.map((s) => startOn(database.url, folder, new URL(s.url).host, args)));
    },
    stop: async () => {
      await stopAll();
      await database.stop();
    },
  };
}

export interface WorldOptions {
  readonly args?: readonly string[];
  /** The store is a new PostgreSQL database. */
  readonly postgres?: boolean;
  /** The number of servers on PostgreSQL. Default: 1. */
  readonly servers?: number;
}

export async function newWorld(options: WorldOptions = {}): Promise<World> {
  const folder = await mkdtemp(join(tmpdir(), "warifu-console-"));
  const { server, servers, store, keys, restart, stop } =
    options.postgres === true
      ? await postgresCluster(folder, options.servers ?? 1)
      : await embeddedCluster(folder, options.args ?? []);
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
      await rm(folder, { recursive: true, force: true });
    },
  };
}

/** Somebody at the console, and all that went wrong on their page. */
export class Visitor {
  readonly faults: string[] = [];
  private constructor(
    readonly context: BrowserContext,
    readonly page: Page,
    readonly base: string,
  ) {}

  static at(world: World, base = `${world.server.url}/console/`, size = { width: 1280, height: 800 }): Promise<Visitor> {
    return Visitor.in(world.browser, base, size);
  }

  static async in(browser: Browser, base: string, size = { width: 1280, height: 800 }): Promise<Visitor> {
    const context = await browser.newContext({ viewport: size, colorScheme: "light" });
    context.setDefaultTimeout(hangTimeoutMs);
    const page = await context.newPage();
    const visitor = new Visitor(context, page, base);
    page.on("pageerror", (error) => visitor.faults.push(error.message));
    page.on("console", (message) => {
      // Refusals are looked for, and Chromium notes each of them.
      if (["error", "warning"].includes(message.type()) && !/status of (401|403)/.test(message.text()))
        visitor.faults.push(message.text());
    });
    await page.addInitScript(() => {
      document.addEventListener("securitypolicyviolation", (event) => {
        // eslint-disable-next-line no-console -- this runs in the page, and is how it tells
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

  async picture(name: string): Promise<void> {
    if (pictures === undefined) return;
    mkdirSync(pictures, { recursive: true });
    await this.page.screenshot({ path: join(pictures, `${name}.png`) });
  }

  /** Nothing went wrong: no error, no warning, no violation of the page's policy. */
  async leave(): Promise<void> {
    expect(this.faults).toEqual([]);
    await this.context.close();
  }
}
