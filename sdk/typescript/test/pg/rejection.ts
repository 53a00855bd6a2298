/** What becomes of the writes of a handler that rejects its event. test/orm repeats the main cases with every library. */

import pg from "pg";
import { expect, onTestFinished, test } from "vitest";
import { createConsumer, messageId, withInbox } from "../../src/consumer.js";
import { reject } from "../../src/do/handler-error.js";
import { idempotent, transactional } from "../../src/fetch.js";
import type { Queryable } from "../../src/pg.js";
import { transaction } from "../../src/pg.js";
import { FakeBroker } from "../consumer/setup.js";
import { waitUntil } from "../time.js";
import { startProxy } from "./proxy.js";
import { bodyOf, deliver, newInbox, type OpenShop } from "./shop.js";
import { changeStock, event } from "./stock.js";

async function takeAndReject(tx: Queryable): Promise<never> {
  await changeStock(tx, "item", -3);
  throw new Error("more", { cause: reject({ body: "no" }) });
}

export function rejectionTests(open: OpenShop): void {
  test.each([
    [{}, 100],
    [{ keepRejectedWrites: true }, 94],
  ])("with the options %o, two rejected events leave %d", async (options, left) => {
    const shop = await open();
    const inbox = newInbox({ ...options, attempts: 1 }); // storing the rejection is not a retry
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      for (const result of [
        await inbox.run(shop.pool, event("run", -3), takeAndReject),
        await transaction(shop.pool, (tx) => inbox.apply(tx, event("apply", -3), takeAndReject)),
      ]) {
        expect([result, bodyOf(result)]).toMatchObject([{ decision, accepted: true, stored: { outcome: "REJECTED" } }, "no"]);
      }
    }
    await shop.expectQuantityAndRecords(left, 2);
  });

  test("an accepted event takes five round trips", async () => {
    const shop = await open();
    const proxy = await startProxy(shop.connection.host, shop.connection.port);
    const pool = new pg.Pool({ ...shop.connection, host: "127.0.0.1", port: proxy.port });
    onTestFinished(() => pool.end().then(() => proxy.stop()));
    await deliver(pool, "E1", -3);
    expect(proxy.roundTrips()).toBe(5); // BEGIN, the record, the handler's write, the outcome and COMMIT
  });

  test("a rejection after a lost connection is not stored", async () => {
    const shop = await open();
    let runs = 0;
    const result = await newInbox().run(shop.pool, event("E1", -3), async (tx) => {
      if (++runs > 1) return changeStock(tx, "item", -3);
      await tx.query("SELECT pg_terminate_backend(pg_backend_pid())").catch(() => undefined);
      throw reject(); // the handler mistakes the failure for a reason to reject the event
    });
    expect(result).toMatchObject({ decision: "GRANTED", stored: { outcome: "SUCCEEDED" } });
    await shop.expectQuantityAndRecords(97, 1);
  });

  test("a request whose 402 is overtaken by a successful retry gets the retry's response", async () => {
    const shop = await open();
    const statuses = [402, 201];
    let retry: Promise<Response> | undefined;
    const overtaking = {
      connect: async () => {
        if (statuses.length === 1) await (retry = post(shop.pool));
        return shop.pool.connect();
      },
    };
    const post = (pool: typeof overtaking): Promise<Response> => {
      const backend = transactional<Queryable>({ apply: (e, run, options) => newInbox().run(pool, e, run, options) });
      return idempotent({ backend, consumer: "api", principal: () => "ada" }, async (request) => {
        await changeStock(backend.txOf(request)!, "item", -3);
        return new Response(null, { status: statuses.shift()! });
      })(new Request("http://localhost/orders", { method: "POST", headers: { "Idempotency-Key": "k" } }));
    };
    expect([(await post(overtaking)).status, (await retry)?.status]).toEqual([201, 201]);
    await shop.expectQuantityAndRecords(97, 1);
  });

  test("the consumer loop acknowledges a rejected message without its writes", async () => {
    const shop = await open();
    const [broker, stop] = [new FakeBroker(), new AbortController()];
    const handler = withInbox(newInbox(), shop.pool, (_, tx) => takeAndReject(tx));
    broker.send(["e"]);
    const running = createConsumer({ name: "orders", broker, id: messageId(), handler }).run(stop.signal);
    await waitUntil(() => broker.counts.acked === 1).finally(() => stop.abort());
    await running;
    await shop.expectQuantityAndRecords(100, 1);
  });
}
