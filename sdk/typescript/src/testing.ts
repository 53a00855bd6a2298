/**
 * `@warifu/client/testing`: an in-memory server for testing programs that use the client. To test against a real
 * server, use `@warifu/client/testing/dev`.
 */

export type { TestClock } from "./testing/clock.js";
export type { Call, Fault, Link } from "./testing/network-link.js";
export type { MemoryServer, MemoryServerOptions } from "./testing/memory-server.js";
export { createMemoryServer } from "./testing/memory-server.js";
export type { ConsumerPolicy } from "./testing/policy.js";
