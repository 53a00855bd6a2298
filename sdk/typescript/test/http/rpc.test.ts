import { expect, it, vi } from "vitest";
import { idempotent } from "../../src/fetch.js";
import { options } from "./apps.js";

const types = ["application/grpc", "application/grpc-web+proto", "application/connect+json"];

it.each(types)("refuses %s, unless the call has no key and needs none", async (type) => {
  const handler = vi.fn(() => new Response());
  const guarded = idempotent(options({ optional: true }), handler);
  const send = (headers: Record<string, string>) =>
    guarded(new Request("http://api.example/s.S/Pay", { method: "POST", headers: { ...headers, "Content-Type": type } }));
  const refused = await send({ "Idempotency-Key": "k1" });
  expect(refused.status).toBe(415);
  expect(await refused.text()).toContain("rpc-unsupported");
  expect((await send({})).status).toBe(200);
  expect(handler).toHaveBeenCalledOnce();
});
