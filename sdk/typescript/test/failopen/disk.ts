/** An in-memory file system that tracks what is synced, so that tests can simulate crashes. */

import type { Disk, DiskFile } from "../../src/node/journal-disk.js";

class Inode {
  data = Buffer.alloc(0);
  synced = Buffer.alloc(0);
}

export class MemoryDisk implements Disk {
  private names = new Map<string, Inode>();
  private durable = new Map<string, Inode>(); // names that were synced
  /** Runs before every call. If it throws, the call fails with that error. */
  before: (op: string) => void = () => undefined;
  /** How many files are open. */
  open = 0;

  read(path: string): Promise<Buffer | undefined> {
    return this.call("read", () => {
      const inode = this.names.get(path);
      return inode === undefined ? undefined : Buffer.from(inode.data);
    });
  }

  create(path: string): Promise<DiskFile> {
    return this.call("create", () => {
      const inode = new Inode();
      this.names.set(path, inode);
      this.open++;
      return {
        write: (b, at) =>
          this.call("write", () => {
            const data = Buffer.alloc(Math.max(inode.data.length, at + b.length));
            inode.data.copy(data);
            b.copy(data, at);
            inode.data = data;
          }),
        truncate: (size) =>
          this.call("truncate", () => {
            inode.data = inode.data.subarray(0, size);
          }),
        sync: () =>
          this.call("sync", () => {
            inode.synced = Buffer.from(inode.data);
          }),
        close: () => 
          this.call("close", () => {
            this.open--;
          }),
      };
    });
  }

  rename(from: string, to: string): Promise<void> {
    return this.call("rename", () => {
      const inode = this.names.get(from);
      if (inode === undefined) throw new Error("no such file");
      this.names.delete(from);
      this.names.set(to, inode);
    });
  }

  remove(path: string): Promise<void> {
    return this.call("remove", () => {
      this.names.delete(path);
    });
  }

  syncDir(): Promise<void> {
    return this.call("syncDir", () => {
      this.durable = new Map(this.names);
    });
  }

  /** Returns a file's synced contents (`before`) and its current contents (`after`). A crash can leave either. */
  crashImages(path: string): { before: Buffer | undefined; after: Buffer | undefined } {
    return { before: this.durable.get(path)?.synced, after: this.names.get(path)?.data };
  }

  static of(path: string, data: Buffer | undefined): MemoryDisk {
    const disk = new MemoryDisk();
    if (data === undefined) return disk;
    const inode = new Inode();
    inode.data = inode.synced = Buffer.from(data);
    disk.names.set(path, inode);
    disk.durable.set(path, inode);
    return disk;
  }

  private call<T>(op: string, work: () => T): Promise<T> {
    return new Promise((resolve) => {
      this.before(op);
      resolve(work());
    });
  }
}

/** Returns an error with a system error code. */
export function osError(code: string): Error {
  return Object.assign(new Error(code), { code });
}
