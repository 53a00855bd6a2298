/** Implements `Inbox.apply`, which uses a transaction that the caller has opened. */

import type { WarifuEvent } from "../api/event.js";
import { type Entry, entryOf } from "./admission.js";
import { type InboxHandler, type InboxResult, applyEvent, checkHandler, resultOf } from "./apply.js";
import { abortTransaction, failCommitOnError } from "./commit-guard.js";
import { openTransactions, transactionOf } from "./database.js";
import { throwIfAborted } from "./deadline.js";
import { isTxEnded } from "./driver.js";
import { watchOverlap } from "./overlap.js";
import { savepoint } from "./queries.js";
import { inRounds } from "./rejection.js";
import type { RunContext } from "./run.js";
import type { Session } from "./session.js";

export async function applyInTransaction(
  { settings, tenant, signal }: RunContext,
  tx: object,
  event: WarifuEvent,
  handler: InboxHandler<object>,
): Promise<InboxResult> {
  const entry = entryOf(tenant, event);
  checkHandler(handler);
  throwIfAborted(signal);
  const client = await transactionOf("inbox: apply", tx);
  return watchOverlap(tx, async ({ handle, check }) => {
    const session: Session = {
      settings,
      tenant,
      tx: client,
      query: (text, values) => {
        throwIfAborted(signal);
        return client.query(text, values);
      },
      // A node-postgres client is used directly, and its handler receives a proxy of the same type.
      invoke: (work, proxy) => handle(() => work(client === tx ? proxy : tx)),
      ended: () => isTxEnded(client),
      undo: (inSavepoint) => abortTransaction(client, settings.statements.poison, inSavepoint),
      signal: signal ?? new AbortController().signal,
    };
    // A node-postgres caller and `run` can both see that an aborted transaction did not commit.
    if (client !== tx && !openTransactions.has(tx)) return applyInLibrary(session, entry, handler, check);
    return resultOf(await applyEvent({ ...session, onRollbackToSavepoint: check }, entry, handler));
  });
}

/** Applies an event in a library's transaction. The commit guard's savepoint also serves to undo a rejected event. */
function applyInLibrary(
  session: Session,
  entry: Entry,
  handler: InboxHandler<object>,
  checkOverlap: () => void,
): Promise<InboxResult> {
  return failCommitOnError(session.tx, session.settings.statements.poison, () =>
    inRounds(session.settings, async (second) => {
      if (second !== undefined) await session.query(savepoint.undoApply).then(checkOverlap);
      const round = { ...session, settings: second?.settings ?? session.settings, undo: () => Promise.resolve() };
      return resultOf(await applyEvent(round, entry, second?.handler ?? handler));
    }));
}
