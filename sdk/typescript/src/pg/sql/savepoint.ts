/** The savepoint between a record and its effect. One inside a handler hides it until it is over. */
export const savepoint = {
  /** What follows can be undone without the rest of the caller's transaction. */
  set: "SAVEPOINT warifu_inbox_effect",
  /** Undoes what came after the savepoint, and keeps the savepoint. */
  undo: "ROLLBACK TO SAVEPOINT warifu_inbox_effect",
  /** Forgets the savepoint, so that a transaction of many events does not pile them up. */
  release: "RELEASE SAVEPOINT warifu_inbox_effect",
  /** Fails outside of a transaction on PostgreSQL. CockroachDB may only warn. */
  check: "SAVEPOINT warifu_check",
  checked: "RELEASE SAVEPOINT warifu_check",
} as const;
