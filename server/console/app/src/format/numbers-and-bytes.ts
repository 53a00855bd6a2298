const units = ["B", "kB", "MB", "GB", "TB"] as const;

/** Formats a size in decimal units, such as "640 B" or "1.2 MB". */
export function formatBytes(bytes: number | bigint): string {
  let n = Number(bytes);
  let unit = 0;
  while (n >= 1000 && unit < units.length - 1) {
    n /= 1000;
    unit++;
  }
  return `${unit === 0 ? n : Number(n.toPrecision(3))} ${units[unit] ?? ""}`;
}

export function formatCount(n: number | bigint): string {
  return n.toLocaleString("en");
}

/** Formats a count with its noun, such as "1 claim" or "1,200 claims". */
export function plural(n: number | bigint, one: string, many = `${one}s`): string {
  return `${formatCount(n)} ${Number(n) === 1 ? one : many}`;
}

const lineBytes = 16;

/** Formats the first maxBytes bytes as lines of offset, hexadecimal and ASCII. */
export function hexdump(bytes: Uint8Array, maxBytes = 4096): string {
  const lines: string[] = [];
  for (let offset = 0; offset < Math.min(bytes.length, maxBytes); offset += lineBytes) {
    const row = bytes.subarray(offset, Math.min(offset + lineBytes, bytes.length));
    const hex = Array.from(row, (b) => b.toString(16).padStart(2, "0")).join(" ");
    const ascii = Array.from(row, (b) => (b >= 0x20 && b < 0x7f ? String.fromCharCode(b) : ".")).join("");
    lines.push(`${offset.toString(16).padStart(6, "0")}  ${hex.padEnd(lineBytes * 3 - 1)}  ${ascii}`);
  }
  if (bytes.length > maxBytes) lines.push(`… ${formatCount(bytes.length - maxBytes)} bytes more`);
  return lines.join("\n");
}

/** Returns undefined if the bytes are not valid UTF-8. */
export function decodeUtf8(bytes: Uint8Array): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}
