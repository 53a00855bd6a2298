/**
 * An offset means nothing once its topic has been recreated, or its partition has lost its tail. A commit therefore names
 * its topic's ID and its leader epoch. If either shows such a change, reading resumes where the logs diverge or, if that
 * is unknown, at the start.
 */

import type { Log } from "./kafka-client.js";
import type { Fetched, Position } from "./kafka-fetch.js";
import type { Commit } from "./kafka-group.js";

const offsetOutOfRange = 1;

/** The commit metadata that names the log. sdk/vectors/README.md defines it. */
export function metadataOf({ cluster, topic }: Log): string | null {
  const id = topic.topicId.replaceAll("-", "");
  return /^0*$/.test(id) ? null : `warifu-log:${cluster}/${id}`;
}

/** Whether a commit was for an earlier topic of this name. One from another cluster is trusted: a migration has copied it. */
export function isReplaced({ metadata }: Commit, log: Log): boolean {
  const current = metadataOf(log);
  return current !== null && metadata !== current && metadata?.startsWith(`warifu-log:${log.cluster}/`) === true;
}

/**
 * Returns where to read if a response shows that the position is invalid, where 0 means the log's start. A loss within
 * the current leader epoch cannot be located, because new records have the same epoch.
 */
export function corrected(at: Position, { errorCode, diverging }: Fetched, leaderEpoch: number): Position | undefined {
  const start = { index: at.index, position: 0n, epoch: -1 };
  if (errorCode === offsetOutOfRange) return start;
  if (diverging === undefined || diverging.end < 0n) return undefined;
  if (diverging.epoch >= leaderEpoch) return start;
  return { index: at.index, position: diverging.end < at.position ? diverging.end : at.position, epoch: diverging.epoch };
}
