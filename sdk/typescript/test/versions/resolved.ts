/** Fails if the replaced versions do not reach the tests, which would then pass for the wrong reason. */

import fastify from "fastify";
import { expect, inject, test } from "vitest";
import { Prisma } from "../orm/generated/client.js";

test("imports resolve to the project's versions", () => {
  const versions = inject("versions") ?? {};
  expect([fastify().version, Prisma.prismaVersion.client]).toContain(versions["fastify"] ?? versions["@prisma/client"]);
});
