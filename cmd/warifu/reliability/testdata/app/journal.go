package main

import (
	"log"
	"net/http"
	"net/http/httptest"

	warifu "github.com/warifu/warifu/sdk/go"
)

var journaled = []string{"first", "second"}

// runUnprotected handles events during an outage and exits without Close, as in a crash.
func runUnprotected(dir string) {
	outage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	client := connect(outage.URL, "unused", warifu.WithJournal(dir, 0), warifu.WithFailurePolicy(warifu.FailOpen))
	for _, id := range journaled {
		result := must(client.Do(ctx, event(id, id), handler(id)))
		if !result.Unprotected || !result.Accepted {
			log.Fatalf("%s was not journaled: %+v", id, result)
		}
		printResult(id, result)
	}
}

// reconcile sends the journal to the server, then prints what the server replays.
func reconcile(dir, url, key string) {
	reconciled := make(chan warifu.Reconciled, len(journaled))
	client := connect(url, key, warifu.WithJournal(dir, 0), warifu.WithReconciled(func(r warifu.Reconciled) { reconciled <- r }))
	for range journaled {
		if r := <-reconciled; r.Err != nil || !r.Ran {
			log.Fatalf("not reconciled: %+v", r)
		}
	}
	check(client.Close())
	client = connect(url, key) // a client without local state
	for _, id := range journaled {
		result := must(client.Do(ctx, event(id, id), handler(id)))
		delete(result.Metadata, "warifu.unprotected_at") // added by reconciliation
		printResult(id, result)
	}
	check(client.Close())
}
