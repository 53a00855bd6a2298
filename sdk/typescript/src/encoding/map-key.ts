/** Returns an event's map key. The length prefix prevents collisions. */
export function eventKey(consumer: string, eventId: string): string {
  return `${consumer.length}/${consumer}/${eventId}`;
}

/** Returns an attempt's map key. It includes the event, in case a caller reuses one attempt ID for several events. */
export function attemptKey(g: { readonly consumer: string; readonly eventId: string; readonly attemptId: string }): string {
  return `${g.attemptId}/${eventKey(g.consumer, g.eventId)}`;
}
