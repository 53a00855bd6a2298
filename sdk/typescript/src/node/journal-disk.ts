/** The file system operations of the journal. They are an interface so that tests can simulate crashes. */

import { mkdir, open, readFile, rename, unlink } from "node:fs/promises";
import type { FileHandle } from "node:fs/promises";
import { dirname, resolve } from "node:path";

export interface Disk {
  /** Returns undefined if the file does not exist. */
  read(path: string): Promise<Buffer | undefined>;
  /** Creates or truncates a file. Only the owner can read a new file. */
  create(path: string): Promise<DiskFile>;
  rename(from: string, to: string): Promise<void>;
  remove(path: string): Promise<void>;
  /** Makes the creation and renaming of files in the directory durable. */
  syncDir(dir: string): Promise<void>;
}

export interface DiskFile {
  write(data: Buffer, at: number): Promise<void>;
  truncate(size: number): Promise<void>;
  /** Resolves when content and size are on disk. */
  sync(): Promise<void>;
  close(): Promise<void>;
}

export const disk: Disk = {
  async read(path) {
    try {
      return await readFile(path);
    } catch (e) {
      if (codeOf(e) === "ENOENT") return undefined;
      throw e;
    }
  },
  create: async (path) => new OsFile(await open(path, "w", 0o600)),
  rename,
  remove: unlink,
  async syncDir(dir) {
    const handle = await open(dir, "r");
    try {
      await handle.sync();
    } finally {
      await handle.close();
    }
  },
};

class OsFile implements DiskFile {
  constructor(private readonly handle: FileHandle) {}

  async write(data: Buffer, at: number): Promise<void> {
    for (let done = 0; done < data.length; ) {
      done += (await this.handle.write(data, done, data.length - done, at + done)).bytesWritten;
    }
  }

  truncate(size: number): Promise<void> {
    return this.handle.truncate(size);
  }

  sync(): Promise<void> {
    return this.handle.datasync();
  }

  close(): Promise<void> {
    return this.handle.close();
  }
}

/** Durably creates a directory that only its owner can read. The parent must exist. */
export async function makeDirectory(dir: string): Promise<void> {
  try {
    // Not recursive: a missing parent may be an unmounted volume, which must cause an error.
    await mkdir(dir, 0o700);
  } catch (e) {
    if (codeOf(e) !== "EEXIST") throw e;
    return;
  }
  await disk.syncDir(dirname(resolve(dir)));
}

/** Returns a system error's code, such as "ENOSPC". */
export function codeOf(e: unknown): unknown {
  return e instanceof Error && "code" in e ? e.code : undefined;
}
