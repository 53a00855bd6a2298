/** Names an event of a consumer. Two events never have the same. */
export function eventKey(consumer: string, eventId: string): string {
  return `${String(consumer.length)}/${consumer}/${eventId}`;
}

/**
 * Names a run: whose attempt IDs are not as random as they should be has it run for one
 * event what it was given for another otherwise.
 */
export function attemptKey(g: { readonly consumer: string; readonly eventId: string; readonly attemptId: string }): string {
  return `${g.attemptId}/${eventKey(g.consumer, g.eventId)}`;
}
