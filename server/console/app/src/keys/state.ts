import { type Key } from "../gen/warifu/v1/admin_pb";
import { millis } from "../words/time";

export type KeyState = "valid" | "expiring" | "expired" | "revoked";

// A key that ends within a week is to be rotated.
const soon = 7 * 86_400_000;

export function keyState(key: Key, now: number): KeyState {
  if (key.revokedAt !== undefined) return "revoked";
  if (key.expiresAt === undefined) return "valid";
  const left = millis(key.expiresAt) - now;
  return left <= 0 ? "expired" : left < soon ? "expiring" : "valid";
}
