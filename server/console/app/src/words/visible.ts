/** A stretch of text: as it is, or a character that nobody would see, by its number. */
interface Segment {
  readonly text: string;
  readonly hidden: boolean;
}

// Controls, spaces that look like others, what has no width, what turns the direction of
// text around, variation selectors, tags and halves of pairs.
const invisible =
  /[\p{Cc}\p{Cf}\p{Co}\p{Cs}\p{Zl}\p{Zp}\u00a0\u1680\u2000-\u200a\u202f\u205f\u3000\u034f\u115f\u1160\u17b4\u17b5\u3164\uffa0\ufe00-\ufe0f]/u;

/**
 * Event IDs are whatever a producer made of them. What has no shape of its own is shown as
 * its code point, so that two IDs that differ look different. What is in keep stays.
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

/** The same as one text, for places that cannot mark anything: "a⟨U+200B⟩b". */
export function escapeInvisible(text: string): string {
  return splitInvisible(text)
    .map((p) => (p.hidden ? `⟨${p.text}⟩` : p.text))
    .join("");
}
