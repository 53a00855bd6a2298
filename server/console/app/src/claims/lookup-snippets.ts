interface LookupSnippets {
  readonly curl: string;
  readonly cli: string;
  readonly go: string;
  readonly typescript: string;
}

// Control and invisible characters that JSON.stringify does not escape. Terminals and editors interpret or hide them.
const unsafe = /[\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202f\u2060-\u206f\ufeff\ufff9-\ufffb]/g;

// The characters in `unsafe`, plus the ASCII control characters.
const unprintable = new RegExp(`[\\u0000-\\u001f]|${unsafe.source}`);

/** Quotes a shell argument. Unprintable characters use the $'\uXXXX' syntax of bash and zsh, so pasting is safe. */
export function shellQuote(text: string): string {
  if (/^[A-Za-z0-9_\-./:@%+=,]+$/.test(text)) return text;
  if (!unprintable.test(text)) return `'${text.replaceAll("'", `'\\''`)}'`;
  const escaped = Array.from(text, (c) =>
    unprintable.test(c) ? `\\u${(c.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}` : c === "'" || c === "\\" ? `\\${c}` : c,
  );
  return `$'${escaped.join("")}'`;
}

/** Returns a JSON string literal with invisible characters escaped. It is also valid TypeScript. */
export function jsonQuote(text: string): string {
  return JSON.stringify(text).replace(unsafe, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Returns a Go string literal. Go accepts the escapes of jsonQuote except for lone surrogates, which are replaced. */
export function goQuote(text: string): string {
  return jsonQuote(text.toWellFormed());
}

export function lookupSnippets(server: string, consumer: string, eventId: string, tenant: string): LookupSnippets {
  const body = tenant === "" ? `{"consumer":${jsonQuote(consumer)},"eventId":${jsonQuote(eventId)}}` : "";
  const list = `{"tenant":${jsonQuote(tenant)},"consumer":${jsonQuote(consumer)},"eventIdPrefix":${jsonQuote(eventId)},"pageSize":1}`;
  const method = tenant === "" ? "ClaimService/Lookup" : "ClaimAdminService/ListClaims";
  return {
    curl: [
      `curl -sS ${shellQuote(`${server}/warifu.v1.${method}`)}`,
      `-H "Authorization: Bearer $WARIFU_API_KEY"`,
      `-H 'Content-Type: application/json'`,
      `-d ${shellQuote(tenant === "" ? body : list)}`,
    ].join(" \\\n  "),
    cli: `warifu claims get --url ${shellQuote(server)}${tenant === "" ? "" : ` --tenant ${shellQuote(tenant)}`} -- ${shellQuote(consumer)} ${shellQuote(eventId)}`,
    go: `record, err := client.Lookup(ctx, ${goQuote(consumer)}, ${goQuote(eventId)})`,
    typescript: `const record = await client.lookup(${jsonQuote(consumer)}, ${jsonQuote(eventId)});`,
  };
}
