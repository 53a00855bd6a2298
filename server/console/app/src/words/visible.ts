/** A stretch of text: as it is, or a character that nobody would see, by its number. */
interface Part {
  readonly text: string;
  readonly hidden: boolean;
}

// Controls, spaces that look like others, what has no width, what turns the direction of
// text around, variation selectors, tags and halves of pairs.
const unseen =
  /[\p{Cc}\p{Cf}\p{Co}\p{Cs}\p{Zl}\p{Zp}\u00a0\u1680\u2000-\u200a\u202f\u205f\u3000\u034f\u115f\u1160\u17b4\u17b5\u3164\uffa0\ufe00-\ufe0f]/u;

/**
 * Event IDs are whatever a producer made of them. What has no shape of its own is shown as
 * its code point, so that two IDs that differ look different. What is in keep stays.
 */
export function parts(text: string, keep = ""): Part[] {
  const all: { text: string; hidden: boolean }[] = [];
  for (const char of text) {
    const hidden = unseen.test(char) && !keep.includes(char);
    const shown = hidden ? `U+${(char.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0")}` : char;
    const last = all.at(-1);
    if (last !== undefined && !hidden && !last.hidden) last.text += shown;
    else all.push({ text: shown, hidden });
  }
  return all;
}

/** The same as one text, for places that cannot mark anything: "a⟨U+200B⟩b". */
export function visible(text: string): string {
  return parts(text)
    .map((p) => (p.hidden ? `⟨${p.text}⟩` : p.text))
    .join("");
}
