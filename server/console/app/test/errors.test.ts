import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { describeError, oldServerMessage } from "../src/api/errors";

test("only a call that the server does not know asks for a newer server", () => {
  expect(describeError(new ConnectError("HTTP 404", Code.Unimplemented)).message).toBe(oldServerMessage);
  expect(describeError(new ConnectError("no such tenant", Code.NotFound)).message).toBe("no such tenant");
});
