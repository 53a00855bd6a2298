import { type Key } from "../gen/warifu/v1/admin_pb";
import { toMillis } from "../format/time";

export type KeyState = "valid" | "expiring" | "expired" | "revoked";

const expiryWarningMs = 7 * 86_400_000;

export function keyState(key: Key, now: number): KeyState {
  if (key.revokedAt !== undefined) return "revoked";
  if (key.expiresAt === undefined) return "valid";
  const remainingMs = toMillis(key.expiresAt) - now;
  return remainingMs <= 0 ? "expired" : remainingMs < expiryWarningMs ? "expiring" : "valid";
}
