import { expect, test, vi } from "vitest";
import { journalBytesMin } from "../../src/journal/journal.js";
import type { Journal } from "../../src/journal/journal.js";
import { openOn } from "../../src/node/journal.js";
import { FormatError, frameOf, headerOf, newNonce, scan } from "../../src/node/journal-format.js";
import { MemoryDisk, osError } from "./disk.js";

// Tests the fail-open journal's file format and crash safety. A file is a 32-byte header followed by checksummed frames.
const path = "dir/runs.journal";

function open(disk: MemoryDisk): Promise<Journal> {
  return openOn(disk, "dir", journalBytesMin, () => Promise.resolve());
}

const text = (s: string): Uint8Array => new TextEncoder().encode(s);

/** Opens the journal and returns its entries as "id=text". */
async function recoverEntries(disk: MemoryDisk): Promise<string[]> {
  const journal = await open(disk);
  const left = journal.recover().map(({ id, data }) => `${String(id)}=${new TextDecoder().decode(data)}`);
  await journal.close();
  return left;
}

test("the file format matches the golden bytes, and a newer version is rejected", () => {
  const nonce = Buffer.from("0123456789abcdef", "hex");
  const changes = [
    { id: 1, data: text("ab") },
    { id: 2, data: text("") },
    { id: 1, data: undefined },
  ];
  const frame = frameOf(nonce, changes);
  const file = Buffer.concat([headerOf(nonce, 32), frame]);
  // Header: magic, version, checksum, nonce, durable length and padding. Frame: checksum, nonce and body length.
  // Body: two puts (01, ID, length, data) and a removal (02, ID).
  expect(file.toString("hex")).toBe(
    "574152494655" + "4a" + "01" + "e8b28fb61a700898" + "0123456789abcdef" + "20000000" + "00000000" +
      "3e90e8266435e149" + "0123456789abcdef" + "25000000" +
      "01" + "0100000000000000" + "02000000" + "6162" + "01" + "0200000000000000" + "00000000" + "02" + "0100000000000000",
  );
  // Entry 2's data follows the header (32), the frame's header (20), the first put (15) and its own put's header (13).
  expect([...scan(file).live]).toEqual([[2, { at: 32 + 20 + 15 + 13, length: 0 }]]);
  file.writeUInt8(2, 7); // byte 7 is the version
  expect(() => scan(file)).toThrow("newer version");
});

test("entry data that looks like a frame is not parsed as one", () => {
  const nonce = newNonce();
  const inner = frameOf(newNonce(), [{ id: 9, data: text("x") }]);
  const file = Buffer.concat([headerOf(nonce, 32), frameOf(nonce, [{ id: 1, data: inner }])]);
  expect([...scan(file).live.keys()]).toEqual([1]);
  expect([...scan(file.subarray(0, file.length - 1)).live.keys()]).toEqual([]); // a torn tail is not corruption
});

/** Writes four entries and removes entry 2. It returns the file, and its size after each of the five writes. */
async function writeSampleJournal(): Promise<{ file: Buffer; ends: number[] }> {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  const ends: number[] = [];
  const size = (): number => disk.crashImages(path).after?.length ?? 0;
  for (const id of [1, 2, 3, 4]) {
    await journal.put(id, text(`entry ${String(id)}`));
    ends.push(size());
  }
  await journal.remove([2]);
  ends.push(size());
  return { file: disk.crashImages(path).after ?? Buffer.alloc(0), ends };
}

test("a file truncated at any byte keeps every complete write", async () => {
  const { file, ends } = await writeSampleJournal();
  for (let cut = 32; cut <= file.length; cut++) {
    const completeWrites = ends.filter((end) => end <= cut).length;
    const want = [1, 2, 3, 4].filter((id) => id <= completeWrites && !(id === 2 && completeWrites === 5));
    const disk = MemoryDisk.of(path, file.subarray(0, cut));
    expect(await recoverEntries(disk), `cut at ${String(cut)}`).toEqual(want.map((id) => `${String(id)}=entry ${String(id)}`));
    expect(await recoverEntries(disk)).toHaveLength(want.length); // reopening gives the same entries
  }
});

test("a flipped bit fails the open, except in the last write, which is dropped", async () => {
  const { file, ends } = await writeSampleJournal();
  const last = ends.at(-2) ?? 0;
  for (let at = 0; at < file.length; at++) {
    const flipped = Buffer.from(file);
    flipped.writeUInt8(flipped.readUInt8(at) ^ (1 << at % 8), at);
    if (at >= last) {
      expect(await recoverEntries(MemoryDisk.of(path, flipped)), `byte ${String(at)}`).toHaveLength(4);
      continue;
    }
    await expect(recoverEntries(MemoryDisk.of(path, flipped)), `byte ${String(at)}`).rejects.toMatchObject({
      op: "journal",
      // A flipped version byte reads as a newer version, which is BROKEN.
      reason: expect.stringMatching(/^(DAMAGED|BROKEN)$/) as unknown,
    });
  }
});

test("a corrupt file is left unchanged, and the error explains how to recover", async () => {
  const { file } = await writeSampleJournal();
  file.writeUInt8(file.readUInt8(60) ^ 1, 60); // inside the first frame, which starts at byte 32
  const disk = MemoryDisk.of(path, file);
  await expect(recoverEntries(disk)).rejects.toThrow(/DAMAGED: dir\/runs.journal: .*at byte 32; move the directory aside/);
  expect(disk.crashImages(path).after).toEqual(file);
});

test("after a close or a compaction, a damaged last frame is corruption rather than a torn tail", async () => {
  const { file } = await writeSampleJournal();
  const disk = MemoryDisk.of(path, file);
  // Opening a journal compacts it. Closing it appends an empty frame of 20 bytes.
  const opened = await open(disk);
  const compacted = disk.crashImages(path).after ?? Buffer.alloc(0);
  await opened.put(7, text("seven"));
  await opened.close();
  const closed = disk.crashImages(path).after ?? Buffer.alloc(0);
  for (const at of [40, compacted.length - 1]) {
    compacted.writeUInt8(compacted.readUInt8(at) ^ 1, at);
    expect(() => scan(compacted)).toThrow(FormatError);
    compacted.writeUInt8(compacted.readUInt8(at) ^ 1, at);
  }
  expect(() => scan(compacted.subarray(0, -1))).toThrow(FormatError);
  closed.writeUInt8(closed.readUInt8(closed.length - 21) ^ 1, closed.length - 21); // the last byte of entry 7
  expect(() => scan(closed)).toThrow(FormatError);
});

test.each([
  ["write", "ENOSPC", "FULL"],
  ["write", "EDQUOT", "FULL"],
  ["write", "EIO", "BROKEN"],
  ["sync", "EIO", "BROKEN"],
  ["sync", "ENOSPC", "BROKEN"], // the disk's contents are unknown after a failed sync
])("a %s that fails with %s reports %s, and only FULL allows later writes", async (op, code, reason) => {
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
  const recovered = await recoverEntries(disk);
  expect(recovered).toEqual(expect.arrayContaining(["1=one", ...(reason === "FULL" ? ["3=three"] : [])]));
  expect(recovered.includes("3=three")).toBe(reason === "FULL");
});

test("a crash at any call and any byte loses nothing that was acknowledged", async () => {
  const disk = new MemoryDisk();
  const images: { file: Buffer | undefined; acknowledged: Map<number, string> }[] = [];
  const acknowledged = new Map<number, string>();
  let previous: Buffer | undefined;
  const saveImage = (file: Buffer | undefined): void => {
    images.push({
      file: file === undefined ? undefined : Buffer.from(file),
      acknowledged: new Map(acknowledged),
    });
  };
  // Before every disk call, save the files that a crash could leave, with the entries that were acknowledged by then.
  disk.before = () => {
    const { before, after } = disk.crashImages(path);
    saveImage(before);
    saveImage(after);
    if (after === undefined || after === previous) return;
    // Simulate writes that reached the disk partially.
    const from = previous === undefined || previous.length > after.length ? after.length : previous.length;
    for (let cut = from; cut < after.length; cut += 1009) saveImage(after.subarray(0, cut));
    previous = after;
  };
  const journal = await open(disk);
  for (let id = 1; id < 50; id++) {
    const value = valueFor(id);
    await journal.put(id, text(value));
    acknowledged.set(id, value);
    if (id <= 3) continue; // the first entries stay, so that compaction has to copy them
    acknowledged.delete(id - 1);
    if (id > 4) await journal.remove([id - 1]);
  }
  await journal.close();
  // The 49 entries of 4000 bytes exceed twice the journal's 64 KiB, which forces a compaction.
  let largeImages = 0;
  for (const image of images) {
    const recovered = new Map(await scanEntries(image.file));
    for (const [id, value] of image.acknowledged) if (recovered.get(id) !== value) expect.fail(`${String(id)} is lost`);
    for (const [id, value] of recovered) if (value !== valueFor(id)) expect.fail(`${String(id)} has the wrong contents`);
    if ((image.file?.length ?? 0) > journalBytesMin) largeImages++;
    expect(image.file?.length ?? 0).toBeLessThanOrEqual(2 * journalBytesMin);
  }
  expect(largeImages).toBeGreaterThan(10);
});

function valueFor(id: number): string {
  return String(1000 + id).repeat(1000);
}

async function scanEntries(file: Buffer | undefined): Promise<[number, string][]> {
  if (file === undefined) return [];
  const { live } = scan(file);
  return Promise.resolve([...live].map(([id, { at, length }]) => [id, file.toString("utf8", at, at + length)]));
}

test("when compaction has no space, the file grows to a limit, and shrinks once space is free", async () => {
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
  expect(disk.crashImages(path).after?.length).toBeLessThanOrEqual(3 * journalBytesMin);
  disk.before = () => undefined;
  await journal.put(3, big);
  expect(disk.crashImages(path).after?.length).toBeLessThan(journalBytesMin);
  await journal.remove([2, 3]);
  await journal.close();
  expect(await recoverEntries(disk)).toEqual(["1=stays"]);
});

test("removed entries are compacted away, and a closed journal rejects writes", async () => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  for (let id = 1; id <= 5; id++) await journal.put(id, new Uint8Array(15_000));
  await journal.remove([1, 2, 3, 4, 5]);
  await journal.put(6, text("six"));
  expect(disk.crashImages(path).after?.length).toBeLessThan(1000);
  await journal.remove([6]);
  await journal.close();
  expect(disk.crashImages(path).after).toHaveLength(32);
  await expect(journal.put(7, text("seven"))).rejects.toMatchObject({ reason: "BROKEN" });
});

test("concurrent calls share one sync and apply in order", async () => {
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
  expect(syncs).toBe(2); // one for the calls and one for close
  expect(await recoverEntries(disk)).toEqual(["1=b", "3=d"]);
});

test("a failed directory sync during compaction stops all further writes", async () => {
  const disk = new MemoryDisk();
  const journal = await open(disk);
  let successfulPuts = 0;
  disk.before = (op) => {
    if (op === "syncDir") throw osError("EIO");
  };
  for (let n = 0; n < 12; n++) {
    const done = await journal.put(1, new Uint8Array(20_000)).then(() => true, () => false);
    if (!done) break;
    successfulPuts++;
  }
  // The seventh put of 20,000 bytes would exceed twice the journal's 64 KiB, so it starts a compaction.
  expect(successfulPuts).toBe(6);
  disk.before = () => undefined;
  await expect(journal.put(2, text("two"))).rejects.toMatchObject({ reason: "BROKEN" });
  await journal.close();
  expect(disk.open).toBe(0);
});

test("a failed open or close releases the lock, and a failed open leaks no file", async () => {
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
