/** Encodes a token's claims as a principal. Go's idemjwt must produce the same text; sdk/vectors/README.md defines it. */

import { key } from "../digest/event-id.js";
import { utf8 } from "../encoding/text.js";
import { latin1Text } from "./bytes.js";
import { parsePointer } from "./json-pointer.js";
import { MissingClaimError } from "./principal.js";

/** One part of a principal. */
export interface Claim {
  readonly name: string;
  readonly path: readonly string[];
}

/** Returns the parts, or an error message. They are sorted by their bytes, so that reordering `claims` changes no event ID. */
export function parseClaims(claim: string | undefined, claims: readonly string[] | undefined): Claim[] | string {
  if (claims === undefined) return [{ name: claim ?? "sub", path: [claim ?? "sub"] }];
  if (claim !== undefined) return "set claim or claims, not both";
  const names: unknown = claims; // untyped callers can pass anything
  const valid = Array.isArray(names) && names.every((name) => typeof name === "string" && name !== "");
  if (!valid || claims.length === 0 || new Set(claims).size !== claims.length) {
    return "claims must list one or more different, non-empty names";
  }
  const parts: Claim[] = [];
  for (const name of claims) {
    const path = name.startsWith("/") ? parsePointer(name) : [name];
    if (typeof path === "string") return `claims: ${path}`;
    parts.push({ name, path });
  }
  return parts.sort((a, b) => (latin1Text(utf8(a.name)) < latin1Text(utf8(b.name)) ? -1 : 1));
}

export function principalOf(issuer: string, parts: readonly Claim[], payload: object): string {
  const pairs = parts.flatMap((part) => [part.name, textOf(part, payload)]);
  // Several claims have their own prefix, because one claim can hold any text.
  return parts.length === 1 ? `jwt\n${issuer}\n${pairs[1] ?? ""}` : `jwt-claims\n${key(issuer, ...pairs)}`;
}

function textOf({ name, path }: Claim, payload: object): string {
  const value = path.reduce<unknown>(memberOf, payload);
  const text = Number.isSafeInteger(value) ? String(value) : value;
  if (typeof text === "string" && text !== "") return text;
  throw new MissingClaimError(`the token's claim ${JSON.stringify(name)} must be a non-empty string or an integer below 2^53`);
}

function memberOf(value: unknown, name: string): unknown {
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  return isObject && Object.hasOwn(value, name) ? Reflect.get(value, name) : undefined;
}
