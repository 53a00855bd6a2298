-- Lets the inbox undo later statements without ending the caller's transaction.
SAVEPOINT warifu_inbox_event
