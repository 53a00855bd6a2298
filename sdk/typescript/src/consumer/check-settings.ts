/** Compares the broker's settings with the consumer's policy. */

import { type ErrorKind, WarifuError } from "../api/error.js";
import { type BrokerSettings, ConfigError } from "./broker.js";
import { compare } from "./decide.js";
import type { Settings } from "./options.js";
import { within } from "./wait.js";

const checkTimeoutMs = 30_000;
const misconfigured: readonly ErrorKind[] = ["UNAUTHENTICATED", "PERMISSION_DENIED", "UNKNOWN_CONSUMER", "CLOSED"];

export async function check({ broker, handler, name, parkDelayMs }: Settings, stop: AbortSignal): Promise<BrokerSettings> {
  const settings = await within(checkTimeoutMs, () => broker.inspect(), stop);
  try {
    const kept = await within(checkTimeoutMs, () => handler.retention(name, stop), stop);
    return { ...settings, warnings: [...settings.warnings, ...(kept === undefined ? [] : compare(settings, kept, parkDelayMs))] };
  } catch (cause) {
    throw cause instanceof WarifuError && misconfigured.includes(cause.kind) ? new ConfigError(cause.message, { cause }) : cause;
  }
}
