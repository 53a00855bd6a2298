// Package warifu is the Go client for Warifu, an event deduplication and
// idempotency-key service.
//
// Most programs need only [Client.Do]. It claims an event, runs a handler, and
// stores the handler's result. Later deliveries of the same event get the stored
// result, and the handler does not run again. While the handler runs, Do renews
// its lease, a time-limited exclusive right to process the event.
//
// [Client.Claim], [Client.Extend], [Client.Complete] and [Client.Release] expose
// the individual steps. [Client.Record] claims and completes in one round trip.
// The package links no server code or database driver. The guide is docs/build/go.md
// in the repository.
//
// # Guarantees
//
// At most one attempt holds an unexpired lease on an event. After the server
// acknowledges a completion, every later claim returns it until the record expires.
//
// A lease cannot stop a paused worker from acting late. If a worker crashes between
// a side effect and its completion, the server cannot know whether the effect
// happened. For exactly-once effects, also do one of the following:
//
//   - Record the event in the same transaction as the effect (package inbox).
//   - Make the effect idempotent.
//   - Pass the event ID to a downstream service that deduplicates requests.
//
// To block a paused worker's late write, have the resource reject a fencing token ([Grant.Fence])
// that is not larger than the last one it saw. Fencing orders attempts, but does not prevent a
// repeat after a crash.
//
// See docs/start/guarantees.md in the repository for how to choose.
//
// # Errors
//
// A failed call returns an [*Error]. Use [errors.Is] with the package's sentinel
// errors to find the cause, or [DispositionOf] to decide whether to ack the message.
// [Error.NotApplied] reports whether the call is known to have changed nothing. The
// client retries calls that get no response. Retries are safe because they reuse
// the attempt ID.
//
// # Outages
//
// Each consumer has a failure policy that applies while the server or its store is
// unavailable. With FAIL_CLOSED, the default, claims return an error. With
// FAIL_OPEN, the caller processes the event unprotected, so its effect may happen
// twice. The client writes each unprotected run to a journal before it starts (see
// [WithJournal]). When the server recovers, the client reconciles the journal in
// the background by reporting those runs to the server.
//
// A claim fails open if the connection fails, a try times out, a proxy returns 429, 502, 503 or
// 504, or the server returns UNPROTECTED, STORE_UNAVAILABLE or OUTCOME_UNKNOWN. After about a
// second of outage, a circuit breaker stops sending claims, except for probes. A claim does not
// fail open in these cases:
//
//   - The server returned any other error, such as STORE_FULL or OVERLOADED, even if retries then
//     cannot reach it.
//   - The caller's context is done.
//   - This client is processing the event, has cached its result, or has a pending completion for
//     it.
//   - This client got InProgress for the event within the consumer's default lease, even if the
//     actual lease is longer.
//   - This client got InDoubt, Mismatch or TooOld for the event within the redelivery window.
//
// The last two rules track up to 65,536 events, each until this client is granted it.
//
// # Pending completions
//
// A completion is pending if its handler has finished but the server has not acknowledged it.
// [Client.Do] resends it until the lease expires, or returns at once after an authorization error.
// The client then keeps resending in the background, because the server accepts a late completion
// until it grants the event again.
//
//   - During an outage, the client probes every 0.5-1 s, or after the delay that the server
//     requests, up to about 8 s. After an authorization error, it resends about every 8 s.
//   - Under overload or a database lock, the client resends at the interval of an outage, and sends
//     every completion within eight rounds.
//   - A redelivery to this client sends the completion, and then returns a duplicate or the error
//     of that send. The handler does not run.
//   - Above 32 MiB of pending completions, the client keeps new ones without their bodies, and
//     duplicates see [TooLarge]. Above 64 MiB, it drops new ones. It also drops a completion after
//     24 hours. It logs an error for each that it drops.
//
// Pending completions are lost when the process exits, so call [Client.Close]. Under REGRANT,
// another client can take over the event between the server's recovery and the next probe. HOLD
// prevents that.
//
// If Do fails to release a grant, the client resends the release in the same way, unless you set
// [WithAttemptID].
//
// # Abandoned attempts
//
// If the response to a claim is lost, the server may have granted a lease that no handler will use.
// The client then abandons the attempt: it reports that the attempt never started. The server
// releases the event, even if it is in doubt by then. This needs only the claim scope.
//
// An abandoned attempt does not count towards [Policy.AttemptsMax], but it keeps its number. If it
// followed an expired lease, the next grant still reports [LeaseLapsed].
//
//   - During an outage, the client probes every 0.5-1 s, for up to 24 hours.
//   - A delayed claim can arrive after the report, so the client repeats the report at growing
//     intervals of up to 25 s. It stops when the event is completed, or after an hour. Only a
//     report that releases the event counts against the tenant's limit on items per second.
//   - On a redelivery, the client abandons the attempt and claims again. If it cannot abandon it,
//     it returns that failure instead of InDoubt.
//   - Above 4,096 attempts, the client repeats each report for only a minute. Above 65,536, it
//     drops new attempts and logs a warning.
//   - [Client.Close] sends the reports for the last time, and logs how many remain. Nobody releases
//     a claim that arrives after that.
//
// If a retry of the claim was granted or failed open, the client abandons the attempt only after
// its release. It never abandons a [Client.Record] call, or an attempt whose ID you set with
// [WithAttemptID].
//
// # Concurrency
//
// A [Client] is safe for concurrent use and should be shared. It batches concurrent
// calls, and each call gets its own result. A single call is sent without delay. A
// call returns as soon as its context is done, except that Do first finishes its
// handler and completion. [Client.Close] waits for calls in flight.
//
// # Related packages
//
//   - consumer runs a deduplicating consumer loop on a message broker.
//   - inbox deduplicates events inside your database transaction, without a server.
//   - outbox stores events in your database transaction and publishes them later.
//   - idemhttp is HTTP middleware for the Idempotency-Key header.
//   - digest computes fingerprints of event content.
//   - warifutest runs a real server with a fake clock inside a test.
package warifu

// Reading map for maintainers. A call passes down through these layers, and a file's prefix names
// its layer. Each row lists a layer's files, its main functions and its job.
//
//	do*.go              Do, runGranted: run the handler, renew its lease, send its completion
//	claim*.go           claim: validate, and resolve this client's earlier attempts at the event
//	fail*.go            decide: apply the failure policy; journal, resend and reconcile
//	request*.go         requester: convert the public types to requests, and validate responses
//	internal/batch      Batcher.Do: combine concurrent calls into one request
//	internal/retry      Retrier.Do: backoff and the retry budget
//	internal/transport  Conn: connections, the circuit breaker, the codec and kinds of failure
//
// client.go wires the layers together, and close.go shuts them down. A lower layer reports to a
// higher one only through the callbacks OnOrphan and OnResponse.
//
// Whatever is resent in the background waits in a queue of internal/resend. The policies are in
// failure_resend_completions.go (completions and releases), failure_abandon.go,
// failopen_reconcile.go and observe_queue.go.
