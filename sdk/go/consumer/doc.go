// Package consumer runs a deduplicating consumer loop on a message broker.
// The adapters are separate modules under sdk/go/brokers.
//
// The loop holds a message until its event has an outcome. It retries in place
// and keeps the message alive, so waiting uses none of the broker's delivery
// attempts.
//
//	Situation                     What the loop does
//	completed, or a duplicate     acknowledges the message
//	Warifu is unavailable         stops fetching and retries
//	in progress elsewhere         retries until the other attempt finishes
//	the handler fails or panics   backs off; dead-letters after MaxAttempts
//	in doubt                      parks it; checks again every ParkDelay
//	no ID, reused ID, too old     dead-letters it with the reason
//
// To park a message, the loop moves it to a separate queue or topic, where it waits for an
// operator to resolve the event. The loop acknowledges a parked or dead-lettered message
// only after the broker has confirmed the copy.
package consumer
