/**
 * The inbox, most of it on a real PostgreSQL that all parts share, each test in a schema of
 * its own. One file: each is a process that loads everything anew.
 */

import "./config.js";
import "./event.js";
import "./replication.js";
import "./retry.js";
import "./sweeper.js";
import { afterAll, beforeAll, describe, onTestFinished } from "vitest";
import { applyTests } from "./apply.js";
import { cutTests } from "./cut.js";
import { goTests } from "./go.js";
import { killTests } from "./kill.js";
import type { Server } from "./postgres.js";
import { startPostgres } from "./postgres.js";
import { Shop } from "./shop.js";
import { sweepTests } from "./swept.js";
import { waitTests } from "./wait.js";

let server: Server;
beforeAll(async () => {
  server = await startPostgres();
});
afterAll(() => server.stop());

const open = async (): Promise<Shop> => {
  const shop = await Shop.open(server);
  onTestFinished(() => shop.close());
  return shop;
};

describe("apply and run", () => {
  applyTests(open);
});
describe("two at the same time", () => {
  waitTests(open);
});
describe("cut connections", () => {
  cutTests(open);
});
describe("killed processes", () => {
  killTests(open);
});
describe("one table with the Go SDK", () => {
  goTests(open);
});
describe("sweep", () => {
  sweepTests(open);
});
