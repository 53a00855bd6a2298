import process from "node:process";

/** Prisma's CLI downloads its native engines unless it is given paths. These tests run only its WebAssembly engines. */
export const prismaEnv = {
  ...process.env,
  PRISMA_SCHEMA_ENGINE_BINARY: "/usr/bin/true",
  PRISMA_QUERY_ENGINE_LIBRARY: "/usr/bin/true",
  CHECKPOINT_DISABLE: "1",
};
