/** A request that looks one event up, for people who go on elsewhere. */
interface Copies {
  readonly curl: string;
  readonly cli: string;
  readonly go: string;
  readonly typescript: string;
}

// What a terminal or an editor would act on or hide, beside the controls that JSON escapes.
const unsafe = /[\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202f\u2060-\u206f\ufeff\ufff9-\ufffb]/g;

// The same with the controls.
const unprintable = new RegExp(`[\\u0000-\\u001f]|${unsafe.source}`);

/**
 * Quotes for a shell: within single quotes nothing means anything but their end. What a
 * terminal would act on when it is pasted is written by its number, as bash and zsh read it.
 */
export function shell(text: string): string {
  if (/^[A-Za-z0-9_\-./:@%+=,]+$/.test(text)) return text;
  if (!unprintable.test(text)) return `'${text.replaceAll("'", `'\\''`)}'`;
  const escaped = Array.from(text, (c) =>
    unprintable.test(c) ? `\\u${(c.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}` : c === "'" || c === "\\" ? `\\${c}` : c,
  );
  return `$'${escaped.join("")}'`;
}

/** A string of JSON, which is one of TypeScript too, in characters that can be seen. */
export function quoted(text: string): string {
  return JSON.stringify(text).replace(unsafe, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** An interpreted string of Go: JSON's escapes are Go's, but for the slash and halves of pairs. */
export function goString(text: string): string {
  return quoted(text.toWellFormed());
}

export function copies(server: string, consumer: string, eventId: string, tenant: string): Copies {
  const body = tenant === "" ? `{"consumer":${quoted(consumer)},"eventId":${quoted(eventId)}}` : "";
  const list = `{"tenant":${quoted(tenant)},"consumer":${quoted(consumer)},"eventIdPrefix":${quoted(eventId)},"pageSize":1}`;
  const method = tenant === "" ? "ClaimService/Lookup" : "ClaimAdminService/ListClaims";
  return {
    curl: [
      `curl -sS ${shell(`${server}/warifu.v1.${method}`)}`,
      `-H "Authorization: Bearer $WARIFU_API_KEY"`,
      `-H 'Content-Type: application/json'`,
      `-d ${shell(tenant === "" ? body : list)}`,
    ].join(" \\\n  "),
    cli: `warifu claims get --url ${shell(server)}${tenant === "" ? "" : ` --tenant ${shell(tenant)}`} -- ${shell(consumer)} ${shell(eventId)}`,
    go: `record, err := client.Lookup(ctx, ${goString(consumer)}, ${goString(eventId)})`,
    typescript: `const record = await client.lookup(${quoted(consumer)}, ${quoted(eventId)});`,
  };
}
