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
// [ServiceBatch] and [InboxBatch] give one call of a handler many messages.
// [Batch] runs the same handlers in a serverless function.
//
// The TypeScript loop also follows the sections below.
//
// # Retries
//
// The loop saves each failure on the event's record, or in an inbox's side row. All deliveries of the
// event therefore share one schedule, on any worker. A run that the shutdown cancels does not count.
//
// The retry period starts at the first failure. It does not run during a pause, or while a retry is
// overdue, as in an outage of Warifu or without a worker. An error that a handler passes on from a
// nested Do or inbox call is an unknown outcome, however the inner handler marked it.
//
// For a wait of more than 16 s, the loop parks the message. A message waits in place instead if it has
// an order key, if Concurrency is 1, or if its copy has no room for the headers. Either way it asks the
// record every ParkDelay, and so notices an operator's retry. Without a record, as after an unprotected
// run, only the delivery and its parked copy have the schedule.
//
// The last failure gives the event up, and its waiting duplicates are dead-lettered without a run. A
// message that is sent after that gets one run, or a new period if a whole one has passed. An inbox
// looks at its side row only for possible redeliveries, so a first delivery always runs at once.
//
// A message that waits for a retry does not count towards Concurrency, and neither do later
// messages with its key. Up to 4,096 messages or 64 MiB of bodies can wait in this way. Beyond
// that, other keys wait too, unless the adapter sets Settings.LimitsWaiting.
//
// If an event's time is in the future by the server's clock, but at most 5 minutes ahead of the
// worker's, the loop retries until the server accepts it. A later time is [ReasonInvalid].
//
// # Outages
//
// The loop pauses when three events fail with no success between them. After each RetryDelay, it
// probes with one held message and one new one. It probes five times less often after [Unavailable]
// or an unknown outcome. The first success ends the pause, and so does [Config.MaxPause]. A run of
// bad messages therefore delays later ones by about one RetryDelay each.
//
// With a retry period, a message whose run has timed out or may have had an effect has few runs to
// spare. It keeps its schedule, and is a probe only if no run has failed for a minute.
//
// When more than 256 messages wait, the loop parks further failed probes that have no order key. It
// never parks ordered ones, so a run of more than 4,096 bad ordered messages waits for the pause to
// end.
//
// The loop misses an outage if fewer than three events fail on a worker, as on a quiet queue, with
// one or two order keys, or with a Concurrency of 1. It also misses one if some events succeed
// without the dependency, so use [Config.Skip] for events that the handler ignores. An outage that
// outlasts the retry period then dead-letters healthy messages, unless the handler returns
// Unavailable.
//
// # Crashes
//
// The record counts the consecutive leases that have expired without a report. A crash interrupts every
// running event, so the loop runs each of them alone afterwards. After three crashes, it parks the message
// until the retry period has passed, or holds it if it is too large to park. After a crash in that last
// try, it dead-letters the message and its duplicates. A message that is sent after that gets one more
// try. If the broker counts no deliveries, it must have the dead letter's headers, or come a whole
// retry period later. Without a retry period, the last try comes at once.
//
// Other messages wait for each isolated handler for up to 5 s after one crash, and 30 s after more.
// After one crash, an event waits up to 10 s for its turn, and then runs beside other
// handlers. A last try waits for running handlers and then keeps others out, each for up to
// [Config.StallTimeout].
//
// Under FAIL_OPEN, an event that is known to have crashed twice waits for the end of an outage.
//
// An inbox counts attempts only for possible redeliveries, so it needs at least one more crash. The
// loop does not detect a crash in an unprotected run, or in a recovery lookup.
//
// # Delivery limits
//
// A held message uses a delivery when the worker restarts, or when it reaches the broker's time
// limit. That is 30 minutes by default on RabbitMQ 4.2, and 12 hours on SQS. When a redelivered message
// has one delivery left, the loop waits up to 5 s for earlier messages of its key, and then parks
// it. The copy starts a new count, but loses its order. If the worker is killed before it has
// parked the message, on both of the last two deliveries, the broker applies its limit. Let the
// broker dead-letter such a message.
//
// A configured function may be what kills the worker. The loop therefore parks a last delivery
// unread, with [HeaderUnread]. It calls no function on any message until 1 s after that, and waits
// for at most 15 s. The loop reads unread copies one at a time, and dead-letters one as
// [ReasonCrashed] on its fifth delivery. An unread copy whose ID depends on Message.Raw is
// dead-lettered as [ReasonNoID], and one that is too large to park as [ReasonDeliveryLimit].
//
// # Copies
//
// The broker gives each copy a new position, deduplication ID and timestamp, so [HeaderIdentity]
// carries the original event ID, digests and time. The header is not signed. A message's identity
// depends on where it arrives from:
//
//   - From the source, the configured functions supply it. The loop ignores the header, and
//     replaces it on every copy.
//   - From the parking destination, the header supplies it. The functions supply only what was
//     unusable in the original.
//   - In a replay, the functions supply it, so that a corrected one applies. The header applies if
//     they fail or depend on Message.Raw.
//
// A crash or a lost confirmation leaves an extra copy. A worker drops a parked copy once it has
// parked a later one.
//
// A stored copy may lack the header. If the ID of such a copy depends on Message.Raw
// and Warifu has no record of it, the loop dead-letters it as [ReasonNoID] without a run.
//
// If a copy exceeds a size or header limit, the loop drops [HeaderError], then all its headers but
// [HeaderReason], and then all of them. The body and the producer's headers stay. To avoid these
// results, give both destinations a size limit 4 KiB above the source's:
//
//   - A message that is in doubt or at its delivery limit is dead-lettered if its parked copy would
//     lose the topic or a broker-assigned ID.
//   - A message that waits for a retry or a last try stays in place if its copy would lose
//     HeaderIdentity.
//   - If no copy fits, the loop holds the message, and logs an error every minute.
//
// # Observe mode
//
// With a client in observe mode, a message without a usable ID or digest runs too. The loop retries
// failed handlers as usual, but does not detect crashes. It waits up to 1 s for the server as it
// starts. An [Inbox] handler uses no client, and always deduplicates.
package consumer

// Reading map for maintainers. A loop has two subscribers: one for the source queue or topic, and
// one for parked messages. Each fetches messages up to a limit (fetch_window.go) and starts one job per
// message. Package internal/delivery decides what a job does next, and job.go does it.
