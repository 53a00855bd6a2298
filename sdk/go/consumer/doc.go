// Package consumer runs a deduplicating consumer loop on a message broker.
// The adapters are separate modules under sdk/go/brokers.
//
// The loop holds a message until its event has an outcome. It retries in place
// and keeps the message alive, so waiting uses none of the broker's delivery
// attempts. A message that waits delays only those with its order key.
//
//	Situation                     What the loop does
//	completed, or a duplicate     acknowledges the message
//	Warifu is unavailable         stops fetching and retries
//	in progress elsewhere         retries until the other attempt finishes
//	the handler fails or panics   backs off; dead-letters after MaxAttempts
//	every event fails             pauses, and probes until one succeeds
//	the handler hangs             warns; fails it after HandlerTimeout
//	the handler kills the worker  runs it alone, parks it, then dead-letters it
//	in doubt                      parks it; checks again every ParkDelay
//	no ID, reused ID, too old     dead-letters it with the reason
//
// To park a message, the loop moves it to a separate queue or topic, which it also
// consumes. The loop acknowledges a parked or dead-lettered message
// only after the broker has confirmed the copy. [Consumer.Replay] handles dead letters again.
package consumer

// Reading map for maintainers. A loop has one subscriber for the source and one for the parking
// destination. Each fetches as many messages as its window allows and starts a job for each. A job
// runs attempts, and decide picks the next action. A "copy" is a parked or dead-lettered message.
