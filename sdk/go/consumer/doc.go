// Package consumer runs a deduplicating consumer loop on a message broker.
// The adapters are separate modules under sdk/go/brokers.
//
// The loop holds a message until its event has an outcome. It retries without
// returning the message to the broker, so waiting uses none of the broker's delivery
// attempts. A waiting message delays only messages with the same ordering key.
//
//	Situation                     What the loop does
//	completed, or a duplicate     acknowledges the message
//	Warifu is unavailable         stops fetching and retries
//	in progress elsewhere         retries until the other attempt finishes
//	the handler fails or panics   backs off; dead-letters after RetryPeriod
//	every event fails             pauses, and probes until one succeeds
//	the handler hangs             warns; see HandlerTimeout and Consumer.Health
//	the handler kills the worker  runs it alone, parks it, then dead-letters it
//	in doubt                      parks it; checks again every ParkDelay
//	no ID, reused ID, too old     dead-letters it with the reason
//
// To park a message, the loop moves it to a separate queue or topic, which it also
// consumes. The loop acknowledges a parked or dead-lettered message
// only after the broker has stored it at its new destination.
// [Consumer.Replay] processes dead-lettered messages again.
// [Batch] runs the same handlers in a serverless function.
package consumer

// Reading map for maintainers. A loop has two subscribers: one for the source queue or topic, and
// one for parked messages. Each fetches messages up to a limit (fetch_window.go) and starts one job per
// message. A job attempts the event, and decide.go picks the next action after each attempt.
