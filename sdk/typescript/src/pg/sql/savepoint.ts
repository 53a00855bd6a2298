/** The savepoint between the record's insert and the handler. A nested `apply` shadows it until that call returns. */
export const savepoint = {
  set: "SAVEPOINT warifu_inbox_effect",
  undo: "ROLLBACK TO SAVEPOINT warifu_inbox_effect",
  /** Keeps savepoints from accumulating in a transaction with many events. */
  release: "RELEASE SAVEPOINT warifu_inbox_effect",
  /** Fails outside of a transaction on PostgreSQL. CockroachDB may only warn. */
  check: "SAVEPOINT warifu_check",
  checked: "RELEASE SAVEPOINT warifu_check",
} as const;
