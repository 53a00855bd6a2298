// Package idemhttp makes POST and PATCH handlers idempotent: a request that comes
// again with the same Idempotency-Key gets the first one's response instead of a
// second run.
//
//	idempotent, err := idemhttp.New(idemhttp.Config{
//		Backend:   client, // a *warifu.Client
//		Consumer:  "orders-api",
//		Principal: func(r *http.Request) (string, error) { return accountOf(r) },
//	})
//	…
//	mux.Handle("POST /orders", authenticate(idempotent.Wrap(createOrder)))
//
// It follows the IETF draft draft-ietf-httpapi-idempotency-key-header and, with
// [Config.Stripe], what Stripe's clients expect. What it answers by itself is
// application/problem+json; PROBLEMS.md beside this file lists the types.
//
// # What is promised
//
// At most one run of the handler has a live lease on a key, and once a response
// is stored every later request with the key is answered with it, as long as it
// is remembered. That is the promise of [warifu.Client.Do], with its limit: a run
// that was paused past its lease may act late. Over a [Backend] that stores in the
// handler's own database transaction ([Tx]) effect and response are one.
//
// A response is stored before it is sent. A client that sees a whole response
// from the handler sees one that is stored, or one that is never stored by its
// status. Where storing failed it sees 503, whose type says that the outcome is
// unknown, and asks again with the same key. Responses that are too large to hold
// back, or that the handler flushes, are sent as they are made, without their end:
// the last chunk, or the last byte of a declared length, follows when the response
// is stored, and the connection is cut when it is not. To a client of HTTP/1.0 a cut
// looks like an end, unless the handler declares a length: have proxies speak 1.1.
// Trailers are sent with the handler's own response and are not stored.
//
// # Whose key it is
//
// A key belongs to a principal, a method and a path: nobody is answered with
// another's response. The principal is the account, not the credential, so that a
// key rotated between two tries is still the same caller. The content, and the
// query with it, is compared by a digest; another content under the same key is
// refused.
//
// Each request holds its body in memory, and of its response what is held back. A
// canonical form ([JSONContent]) takes up to 100 times the body while it is made: a
// list of digits does. Lower RequestBytesMax for it.
//
// # The handler
//
// A handler that has begun is not ended because its client went away: the client
// comes back for the answer. Its context ends at the server's own deadline and
// when the lease is lost. It reads the whole body from memory. A panic leaves the
// key to the consumer's policy, unless it follows a complete response: one with its
// declared length, a whole JSON document, or a status that has no body.
// [Release] says that nothing has happened, whatever the status.
//
// For Echo and Gin use the modules idemecho, idemecho5 and idemgin below this package.
//
// What changes a response for one client only belongs outside of Wrap:
// authentication, CORS, compression. http.TimeoutHandler may stand on either side;
// inside, its 503 is another 5xx, which by default leaves the key, because the
// handler behind it still runs.
package idemhttp
