/**
 * A lock of a directory that ends with its process. Node has none of the kernel's locks
 * for files, so it is a socket in the directory: who listens is alive, and who is gone
 * refuses. Process IDs in a file would not do: they are used again, and another
 * container's mean nothing here.
 *
 * Everybody listens on a socket of their own first and looks for others then, and whoever
 * sees another one alive gives way. Of two that both got in one would have listened first
 * and been there for the other to see. Two that come at the same moment may both give way,
 * so they try again.
 */

import { Buffer } from "node:buffer";
import { randomBytes } from "node:crypto";
import { access, readdir, unlink } from "node:fs/promises";
import type { Server } from "node:net";
import { connect, createServer } from "node:net";
import { join, relative } from "node:path";
import process from "node:process";
import { sleep } from "../runtime/clock.js";
import { journalError } from "../journal/journal.js";
import { codeOf } from "./journal-disk.js";

const suffix = ".lock";
const tries = 5;
/** Between two tries, on average. */
const retryDelayMs = 20;
/** What the address of a socket has room for, on all systems. */
const pathBytesMax = 103;

/** Holds an existing directory for this process alone until the function returned is called, or the process ends. */
export async function lock(dir: string): Promise<() => Promise<void>> {
  for (let n = 0; n < tries; n++) {
    const unlock = await tryLock(dir);
    if (unlock !== undefined) return unlock;
    await sleep(2 * retryDelayMs * Math.random());
  }
  throw journalError("LOCKED", `another client is using ${dir}; give each client a separate directory`);
}

async function tryLock(dir: string): Promise<(() => Promise<void>) | undefined> {
  const own = randomBytes(4).toString("hex") + suffix;
  const server = await listen(join(dir, own));
  const unlock = (): Promise<void> => closeServer(server);
  try {
    const stale = await staleSockets(dir, own);
    if (stale === undefined) {
      await unlock();
      return undefined;
    }
    await Promise.all(stale.map((name) => remove(join(dir, name))));
    return unlock;
  } catch (e) {
    await unlock();
    throw e;
  }
}

/** The sockets of who is gone; undefined when somebody is alive. */
async function staleSockets(dir: string, own: string): Promise<string[] | undefined> {
  const others = (await readdir(dir)).filter((name) => name.endsWith(suffix) && name !== own);
  const alive = await Promise.all(others.map((name) => isListening(join(dir, name))));
  if (alive.includes(true)) return undefined;
  // Who came before may have taken this one for gone, in the moment before it listened.
  // Then nobody would see it: it is looked for last, so that what was removed until now counts.
  try {
    await access(join(dir, own));
  } catch {
    return undefined;
  }
  return others;
}

function listen(path: string): Promise<Server> {
  const address = addressOf(path);
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => {
      socket.on("error", () => undefined);
      socket.destroy();
    });
    server.on("error", reject);
    // "exclusive": in a cluster the primary would listen in its worker's place.
    server.listen({ path: address, exclusive: true }, () => {
      server.unref();
      resolve(server);
    });
  });
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(addressOf(path));
    socket.on("connect", () => {
      socket.destroy();
      resolve(true);
    });
    socket.on("error", (e) => {
      // Whatever else keeps it from answering, such as a full queue, does not say that it is gone.
      resolve(!["ECONNREFUSED", "ENOENT"].includes(String(codeOf(e))));
    });
  });
}

/** The shorter way to a socket; one that is cut off would be another's. */
function addressOf(path: string): string {
  const relativePath = relative(process.cwd(), path);
  const address = Buffer.byteLength(relativePath) < Buffer.byteLength(path) ? relativePath : path;
  if (process.platform === "win32") {
    throw journalError("BROKEN", "file journals are not supported on this operating system, which has no directory lock");
  }
  if (Buffer.byteLength(address) > pathBytesMax) {
    const limit = pathBytesMax - suffix.length - 9;
    throw journalError("BROKEN", `the directory path is too long for a lock; the limit is ${String(limit)} bytes`);
  }
  return address;
}

function closeServer(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => {
      resolve();
    });
  });
}

async function remove(path: string): Promise<void> {
  await unlink(path).catch(() => undefined); // one that is in the way is looked at again
}
