import { expect, test, vi } from "vitest";
import { journalBytesMin } from "../../src/journal/journal.js";
import type { Journal } from "../../src/journal/journal.js";
import { openOn } from "../../src/node/journal.js";
import { FormatError, frameOf, headerOf, newNonce, scan } from "../../src/node/journal-format.js";
import { MemoryDisk, osError } from "./disk.js";

const path = "dir/runs.journal";

function open(disk: MemoryDisk): Promise<Journal> {
  return openOn(disk, "dir", journalBytesMin, () => Promise.resolve());
}

const text = (s: string): Uint8Array => new TextEncoder().encode(s);

/** What a journal has, as text. */
async function found(disk: MemoryDisk): Promise<string[]> {
  const journal = await open(disk);
  const left = journal.recover().map(({ id, data }) => `${String(id)}=${new TextDecoder().decode(data)}`);
  await journal.close();
  return left;
}

test("what earlier versions wrote is read", () => {
  const nonce = Buffer.from("0123456789abcdef", "hex");
  const changes = [
    { id: 1, data: text("ab") },
    { id: 2, data: text("") },
    { id: 1, data: undefined },
  ];
  const frame = frameOf(nonce, changes);
  const file = Buffer.concat([headerOf(nonce, 32), frame]);
  expect(file.toString("hex")).toBe(
    "574152494655" + "4a" + "01" + "e8b28fb61a700898" + "0123456789abcdef" + "20000000" + "00000000" +
      "3e90e8266435e149" + "0123456789abcdef" + "25000000" +
      "01" + "0100000000000000" + "02000000" + "6162" + "01" + "0200000000000000" + "00000000" + "02" + "0100000000000000",
  );
  expect([...scan(file).live]).toEqual([[2, { at: 32 + 20 + 15 + 13, length: 0 }]]);
  file.writeUInt8(2, 7);
  expect(() => scan(file)).toThrow("newer version");
});

test("an entry in the shape of a frame is none", () => {
  const nonce = newNonce();
  const inner = frameOf(newNonce(), [{ id: 9, data: text("x") }]);
  const file = Buffer.concat([headerOf(nonce, 32), frameOf(nonce, [{ id: 1, data: inner }])]);
  expect([...scan(file).live.keys()]).toEqual([1]);
  expect([...scan(file.subarray(0, file.length - 1)).live.keys()]).toEqual([]); // torn, and not damaged
});

/** A journal of five writes, and where each of them ends. */
async function written(): Promise<{ file: Buffer; ends: number[] }> {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  const ends: number[] = [];
  const size = (): number => disk.crashes(path).after?.length ?? 0;
  for (const id of [1, 2, 3, 4]) {
    await journal.put(id, text(`entry ${String(id)}`));
    ends.push(size());
  }
  await journal.remove([2]);
  ends.push(size());
  return { file: disk.crashes(path).after ?? Buffer.alloc(0), ends };
}

test("a file that ends at any byte has what was acknowledged before it", async () => {
  const { file, ends } = await written();
  for (let cut = 32; cut <= file.length; cut++) {
    const whole = ends.filter((end) => end <= cut).length;
    const want = [1, 2, 3, 4].filter((id) => id <= whole && !(id === 2 && whole === 5));
    const disk = MemoryDisk.of(path, file.subarray(0, cut));
    expect(await found(disk), `cut at ${String(cut)}`).toEqual(want.map((id) => `${String(id)}=entry ${String(id)}`));
    expect(await found(disk)).toHaveLength(want.length); // the torn tail is gone for good
  }
});

test("a bit that flips is refused, unless it is in the last write", async () => {
  const { file, ends } = await written();
  const last = ends.at(-2) ?? 0;
  for (let at = 0; at < file.length; at++) {
    const flipped = Buffer.from(file);
    flipped.writeUInt8(flipped.readUInt8(at) ^ (1 << at % 8), at);
    if (at >= last) {
      expect(await found(MemoryDisk.of(path, flipped)), `byte ${String(at)}`).toHaveLength(4);
      continue;
    }
    await expect(found(MemoryDisk.of(path, flipped)), `byte ${String(at)}`).rejects.toMatchObject({
      op: "journal",
      reason: /^(DAMAGED|BROKEN)$/, // a version that is newer is not damage
    });
  }
});

test("damage says what to do, and leaves the file as it is", async () => {
  const { file } = await written();
  file.writeUInt8(file.readUInt8(60) ^ 1, 60);
  const disk = MemoryDisk.of(path, file);
  await expect(found(disk)).rejects.toThrow(/DAMAGED: dir\/runs.journal: .*at byte 32; move the directory aside/);
  expect(disk.crashes(path).after).toEqual(file);
});

test("a file that was closed, or written anew, has no torn tail", async () => {
  const { file } = await written();
  const disk = MemoryDisk.of(path, file);
  const opened = await open(disk);
  const renewed = disk.crashes(path).after ?? Buffer.alloc(0);
  await opened.put(7, text("seven"));
  await opened.close();
  const closed = disk.crashes(path).after ?? Buffer.alloc(0);
  for (const at of [40, renewed.length - 1]) {
    renewed.writeUInt8(renewed.readUInt8(at) ^ 1, at);
    expect(() => scan(renewed)).toThrow(FormatError);
    renewed.writeUInt8(renewed.readUInt8(at) ^ 1, at);
  }
  expect(() => scan(renewed.subarray(0, -1))).toThrow(FormatError);
  closed.writeUInt8(closed.readUInt8(closed.length - 21) ^ 1, closed.length - 21); // the end of 7
  expect(() => scan(closed)).toThrow(FormatError);
});

test.each([
  ["write", "ENOSPC", "FULL"],
  ["write", "EDQUOT", "FULL"],
  ["write", "EIO", "BROKEN"],
  ["sync", "EIO", "BROKEN"],
  ["sync", "ENOSPC", "BROKEN"], // nobody knows what is on disk
])("a %s that fails with %s: %s", async (op, code, reason) => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  await journal.put(1, text("one"));
  disk.before = (called) => {
    if (called === op) throw osError(code);
  };
  await expect(journal.put(2, text("two"))).rejects.toMatchObject({ op: "journal", kind: "JOURNAL", reason });
  disk.before = () => undefined;
  const third = journal.put(3, text("three"));
  if (reason === "FULL") await third;
  else await expect(third).rejects.toMatchObject({ reason });
  await journal.close();
  const has = await found(disk);
  expect(has).toEqual(expect.arrayContaining(["1=one", ...(reason === "FULL" ? ["3=three"] : [])]));
  expect(has.includes("3=three")).toBe(reason === "FULL");
});

test("a crash at any call and any byte loses nothing that was acknowledged", async () => {
  const disk = new MemoryDisk();
  const images: { file: Buffer | undefined; must: Map<number, string>; may: Map<number, string> }[] = [];
  const must = new Map<number, string>(); // acknowledged
  const may = new Map<number, string>(); // asked for
  let previous: Buffer | undefined;
  const keep = (file: Buffer | undefined): void => {
    images.push({ file: file === undefined ? undefined : Buffer.from(file), must: new Map(must), may: new Map(may) });
  };
  disk.before = () => {
    const { before, after } = disk.crashes(path);
    keep(before);
    keep(after);
    if (after === undefined || after === previous) return;
    // A write that came to the disk in part.
    const from = previous === undefined || previous.length > after.length ? after.length : previous.length;
    for (let cut = from; cut < after.length; cut += 1009) keep(after.subarray(0, cut));
    previous = after;
  };
  const journal = await open(disk);
  for (let id = 1; id < 50; id++) {
    const value = long(id);
    may.set(id, value);
    await journal.put(id, text(value));
    must.set(id, value);
    if (id <= 3) continue; // these are old when the file is written anew
    must.delete(id - 1);
    if (id > 4) await journal.remove([id - 1]);
    may.delete(id - 1);
  }
  await journal.close();
  let renewed = 0;
  for (const image of images) {
    const has = new Map(await foundOf(image.file));
    for (const [id, value] of image.must) if (has.get(id) !== value) expect.fail(`${String(id)} is lost`);
    for (const [id, value] of has) if (value !== long(id)) expect.fail(`${String(id)} is another`);
    if ((image.file?.length ?? 0) > journalBytesMin) renewed++;
    expect(image.file?.length ?? 0).toBeLessThanOrEqual(2 * journalBytesMin);
  }
  expect(renewed).toBeGreaterThan(10);
});

function long(id: number): string {
  return String(1000 + id).repeat(1000);
}

async function foundOf(file: Buffer | undefined): Promise<[number, string][]> {
  if (file === undefined) return [];
  const { live } = scan(file);
  return Promise.resolve([...live].map(([id, { at, length }]) => [id, file.toString("utf8", at, at + length)]));
}

test("without space for a copy the file grows on for a while, and recovers", async () => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  const big = new Uint8Array(20_000);
  disk.before = (op) => {
    if (op === "create") throw osError("ENOSPC");
  };
  await journal.put(1, text("stays"));
  let full: unknown;
  for (let n = 0; n < 12 && full === undefined; n++) {
    await journal.put(2, big).catch((e: unknown) => {
      full = e;
    });
  }
  expect(full).toMatchObject({ reason: "FULL" });
  expect(disk.crashes(path).after?.length).toBeLessThanOrEqual(3 * journalBytesMin);
  disk.before = () => undefined;
  await journal.put(3, big);
  expect(disk.crashes(path).after?.length).toBeLessThan(journalBytesMin);
  await journal.remove([2, 3]);
  await journal.close();
  expect(await found(disk)).toEqual(["1=stays"]);
});

test("what is settled does not stay", async () => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  for (let id = 1; id <= 5; id++) await journal.put(id, new Uint8Array(15_000));
  await journal.remove([1, 2, 3, 4, 5]);
  await journal.put(6, text("six"));
  expect(disk.crashes(path).after?.length).toBeLessThan(1000);
  await journal.remove([6]);
  await journal.close();
  expect(disk.crashes(path).after).toHaveLength(32);
  await expect(journal.put(7, text("seven"))).rejects.toMatchObject({ reason: "BROKEN" });
});

test("calls of one moment share a write, in their order", async () => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  let syncs = 0;
  disk.before = (op) => {
    if (op === "sync") syncs++;
  };
  await Promise.all([
    journal.put(1, text("a")),
    journal.put(1, text("b")),
    journal.put(2, text("c")),
    journal.remove([2]),
    journal.put(3, text("d")),
    journal.close(), // waits for them
  ]);
  expect(syncs).toBe(2); // and the one of close
  expect(await found(disk)).toEqual(["1=b", "3=d"]);
});

test("a directory whose rename may be lost is written no more", async () => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  let grown = 0;
  disk.before = (op) => {
    if (op === "syncDir") throw osError("EIO");
  };
  for (let n = 0; n < 12; n++) {
    const done = await journal.put(1, new Uint8Array(20_000)).then(() => true, () => false);
    if (!done) break;
    grown++;
  }
  expect(grown).toBe(6);
  disk.before = () => undefined;
  await expect(journal.put(2, text("two"))).rejects.toMatchObject({ reason: "BROKEN" });
  await journal.close();
  expect(disk.open).toBe(0);
});

test("a directory is given back, and no file is left open, where opening or closing fails", async () => {
  const disk = new MemoryDisk();
  const unlock = vi.fn(() => Promise.resolve());
  disk.before = (op) => {
    if (op === "syncDir") throw osError("EIO");
  };
  await expect(openOn(disk, "dir", 1 << 20, unlock)).rejects.toMatchObject({ kind: "JOURNAL", reason: "BROKEN" });
  expect(disk.open).toBe(0);
  expect(unlock).toHaveBeenCalledTimes(1);
  disk.before = () => undefined;
  const journal = await openOn(disk, "dir", 1 << 20, unlock);
  await journal.put(1, text("one"));
  disk.before = (op) => {
    if (op === "close") throw osError("EIO");
  };
  await expect(journal.close()).rejects.toThrow("EIO");
  expect(unlock).toHaveBeenCalledTimes(2);
});
