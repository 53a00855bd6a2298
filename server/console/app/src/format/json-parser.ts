/**
 * A JSON tree that preserves the digits of numbers and duplicate object keys. JSON.parse rounds large numbers and drops
 * duplicate keys, which could mislead an operator.
 */
export type Json =
  | { readonly kind: "object"; readonly entries: readonly (readonly [string, Json])[] }
  | { readonly kind: "array"; readonly items: readonly Json[] }
  | { readonly kind: "string"; readonly text: string }
  | { readonly kind: "number" | "literal"; readonly text: string };

/** The maximum nesting depth. Deeper documents are shown as plain text. */
export const depthMax = 100;

const tokens =
  /[ \t\n\r]*(?:([{}[\],:])|("(?:[^"\\\u0000-\u001f]|\\.)*")|(-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?)|(true|false|null)|$)/y;

/** Returns undefined if the text is not valid JSON or is nested deeper than depthMax. */
export function parseJson(text: string): Json | undefined {
  const parser = new Parser(text);
  try {
    parser.next();
    const tree = parser.value(0);
    return parser.atEnd() ? tree : undefined;
  } catch (err) {
    if (err instanceof InvalidJson) return undefined;
    throw err;
  }
}

class InvalidJson extends Error {}

class Parser {
  #offset = 0;
  #token: { kind: "punctuation" | "string" | "number" | "literal" | "end"; text: string } = { kind: "end", text: "" };

  constructor(private readonly text: string) {}

  next(): void {
    tokens.lastIndex = this.#offset;
    const match = tokens.exec(this.text);
    if (match === null) throw new InvalidJson();
    this.#offset = tokens.lastIndex;
    const [, punctuation, string, number, literal] = match;
    if (punctuation !== undefined) this.#token = { kind: "punctuation", text: punctuation };
    else if (string !== undefined) this.#token = { kind: "string", text: string };
    else if (number !== undefined) this.#token = { kind: "number", text: number };
    else if (literal !== undefined) this.#token = { kind: "literal", text: literal };
    else this.#token = { kind: "end", text: "" };
  }

  atEnd(): boolean {
    return this.#token.kind === "end" && this.#offset === this.text.length;
  }

  value(depth: number): Json {
    const { kind, text } = this.#token;
    if (depth > depthMax || kind === "end") throw new InvalidJson();
    if (kind === "punctuation") {
      if (text === "{") return this.object(depth);
      if (text === "[") return this.array(depth);
      throw new InvalidJson();
    }
    const scalar: Json = kind === "string" ? { kind, text: this.string() } : { kind, text };
    this.next();
    return scalar;
  }

  private string(): string {
    try {
      // The cast is safe because the current token is a string literal.
      return JSON.parse(this.#token.text) as string;
    } catch {
      throw new InvalidJson();
    }
  }

  private is(punctuation: string): boolean {
    return this.#token.kind === "punctuation" && this.#token.text === punctuation;
  }

  private expect(punctuation: string): void {
    if (!this.is(punctuation)) throw new InvalidJson();
    this.next();
  }

  private object(depth: number): Json {
    const entries: [string, Json][] = [];
    this.expect("{");
    while (!this.is("}")) {
      if (entries.length > 0) this.expect(",");
      if (this.#token.kind !== "string") throw new InvalidJson();
      const name = this.string();
      this.next();
      this.expect(":");
      entries.push([name, this.value(depth + 1)]);
    }
    this.next();
    return { kind: "object", entries };
  }

  private array(depth: number): Json {
    const items: Json[] = [];
    this.expect("[");
    while (!this.is("]")) {
      if (items.length > 0) this.expect(",");
      items.push(this.value(depth + 1));
    }
    this.next();
    return { kind: "array", items };
  }
}
