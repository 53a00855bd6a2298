/**
 * Runs the inbox tests on a real PostgreSQL, each in a separate schema. They share one entry file so that they share a
 * database.
 */

import "./replication.js";
import { afterAll, beforeAll, describe, onTestFinished } from "vitest";
import { applyTests } from "./apply.js";
import { batchTests } from "./batch.js";
import { clockTests } from "./clock.js";
import { controlTests } from "./control.js";
import { cutTests } from "./cut-connections.js";
import { failureTests } from "./failure.js";
import { goTests } from "./go.js";
import { handleTests } from "./handle.js";
import { killTests } from "./kill.js";
import { loopTests } from "./loop.js";
import type { Database } from "./postgres.js";
import { openDatabase } from "./postgres.js";
import { rejectionTests } from "./rejection.js";
import { Shop } from "./shop.js";
import { stepTests } from "./steps.js";
import { sweepTests } from "./sweep.js";
import { waitTests } from "./concurrency.js";

let database: Database;
beforeAll(async () => {
  database = await openDatabase();
});
afterAll(() => database.stop());

const open = async (): Promise<Shop> => {
  const shop = await Shop.open(database);
  onTestFinished(() => shop.close());
  return shop;
};

describe("apply and run", () => {
  applyTests(open);
});
describe("runBatch", () => {
  batchTests(open);
});
describe("rejections", () => {
  rejectionTests(open);
});
describe("transaction control in a handler", () => {
  controlTests(open);
});
describe("the lifetime of tx", () => {
  handleTests(open);
});
describe("handlers that hang, fail or crash", () => {
  failureTests(open);
});
describe("the consumer loop", () => {
  loopTests(open);
});
describe("a transaction as a step", () => {
  stepTests(open);
});
describe("a wrong database clock", () => {
  clockTests(open);
});
describe("concurrent transactions and cancellation", () => {
  waitTests(open);
});
describe("cut connections", () => {
  cutTests(open);
});
describe("killed processes", () => {
  killTests(open);
});
describe("a table shared with the Go SDK", () => {
  goTests(open);
});
describe("sweep", () => {
  sweepTests(open);
});
