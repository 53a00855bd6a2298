/** A run of ordinary text or, if `hidden` is set, the code point of one invisible character, such as "U+200B". */
interface Segment {
  readonly text: string;
  readonly hidden: boolean;
}

// Matches control, zero-width, bidirectional, tag and private-use characters, unusual spaces, variation selectors and
// lone surrogates.
const invisible =
  /[\p{Cc}\p{Cf}\p{Co}\p{Cs}\p{Zl}\p{Zp}\u00a0\u1680\u2000-\u200a\u202f\u205f\u3000\u034f\u115f\u1160\u17b4\u17b5\u3164\uffa0\p{Variation_Selector}]/u;

/**
 * Splits text into segments, replacing invisible characters with their code points so that different event IDs look
 * different. Characters in `keep` are not replaced.
 */
export function splitInvisible(text: string, keep = ""): Segment[] {
  const segments: { text: string; hidden: boolean }[] = [];
  for (const char of text) {
    const hidden = invisible.test(char) && !keep.includes(char);
    const shown = hidden ? `U+${(char.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0")}` : char;
    const last = segments.at(-1);
    if (last !== undefined && !hidden && !last.hidden) last.text += shown;
    else segments.push({ text: shown, hidden });
  }
  return segments;
}

/** Like splitInvisible, but returns a plain string such as "a⟨U+200B⟩b", for use in attributes. */
export function escapeInvisible(text: string): string {
  return splitInvisible(text)
    .map((p) => (p.hidden ? `⟨${p.text}⟩` : p.text))
    .join("");
}
