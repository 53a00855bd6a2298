import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";

/** Returns the UUID of a step, which has version 8 of RFC 9562. sdk/vectors/README.md defines it. */
export function stepKey(consumer: string, eventId: string, name: string): string {
  const sum = sha256Hex(utf8(["warifu-step-1", consumer, eventId, name].join("\0")));
  const variant = ((parseInt(sum.charAt(16), 16) & 3) | 8).toString(16);
  return [sum.slice(0, 8), sum.slice(8, 12), `8${sum.slice(13, 16)}`, variant + sum.slice(17, 20), sum.slice(20, 32)].join("-");
}
