/** What spans say of an error: words of this package alone. */

import { WarifuError } from "../api/error.js";
import { isCode } from "../transport/rpc-error.js";

/**
 * An error of the client. It goes by the name, since a program may have loaded one half of
 * this package as a module and the other by `require`.
 */
export function isWarifuError(error: unknown): error is WarifuError {
  return error instanceof Error && error.name === "WarifuError";
}

/**
 * Its reason, or else its code, or else "other". Of a reason that the client does not know
 * it has the number; a code that is none is somebody's text.
 */
export function typeOf({ reason, code }: WarifuError): string {
  return reason || (isCode(code) ? code : "other");
}

/** What the kind of the error means, as its message begins. */
export function textOf({ op, kind }: WarifuError): string {
  const bare = new WarifuError({ op, kind, notApplied: true }).message;
  return bare.slice(`warifu: ${op}: `.length) || "the caller's signal was aborted";
}
