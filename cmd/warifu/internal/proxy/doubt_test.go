package proxy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Under HOLD, a request whose lease expires without an outcome is in doubt: it waits for an operator,
// who looks it up by its idempotency key. omit_key keeps a route's keys out of the store. The last
// argument of wantResponseAndRuns counts the requests that have reached the service.
func TestRequestInDoubtIsFoundByItsKeyWithoutLeakingSecrets(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.run("consumers", "put", "orders", "--redelivery-window", "1h", "--on-lease-loss", "HOLD", "--reason", "test")
	// A 500 leaves the outcome unknown. The service echoes the event ID that it receives in X-Seen.
	r, p := in.startProxyFixture(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header()["X-Seen"] = r.Header[headerEventID]
		w.WriteHeader(http.StatusInternalServerError)
	}, "--lease", "3s", "--routes", writeFile(t, "routes: [{path: /private, omit_key: true, name: '/private/{id}'}]"))
	const pay, paymentKey = "POST /payments/17?token=secret", "Idempotency-Key: order-4711"
	id := strings.TrimPrefix(r.sendAndGetHeader("X-Seen", pay, "x", paymentKey, asAlice, headerEventID+": from-the-client"), "500 ")
	r.wantResponseAndRuns(r.send("POST /private/1", "x", "Idempotency-Key: secret", asAlice), "500 ", 2)
	poll.Eventually(t, "the lease to expire", func() bool { return r.send(pay, "x", paymentKey, asAlice) != "409 in-flight" })
	r.wantResponseAndRuns(r.send(pay, "x", paymentKey, asAlice), "409 in-doubt", 2)
	r.wantResponseAndRuns(r.sendAndGetHeader(headerEventID, pay, "x", paymentKey, asAlice), "409 "+id, 2)
	p.MustAwaitOutput(t, `("event_id":"`+id+`")`)

	for _, found := range []string{in.run("claims", "explain", "order-4711"), in.run("claims", "list", "--reference", "order-4711", "-o", "json")} {
		if !strings.Contains(found, id) || !strings.Contains(found, "POST /payments/*") {
			t.Errorf("looking up the key: want the event ID %s and its route in:\n%s", id, found)
		}
	}
	all := in.run("claims", "list", "-o", "json") + p.Output()
	if strings.Contains(all, "secret") || strings.Contains(all, "alice") || !strings.Contains(all, "POST /private/{id}") {
		t.Errorf("want the route's name, and no query, credential or omitted key:\n%s", all)
	}
	// Without a key, the event ID header that the client sent does not reach the service.
	r.wantResponseAndRuns(r.sendAndGetHeader("X-Seen", pay, "x", headerEventID+": from-the-client"), "500 ", 3)
}
