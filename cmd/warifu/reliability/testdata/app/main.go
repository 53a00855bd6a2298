// App is the client program of the upgrade tests. It uses every format in which the Go SDK stores
// data, and prints what it reads back. It must compile unchanged against both the previous release
// and the working tree.
//
//	app COMMAND MARKER ARGS...
//
// Handlers put MARKER in their results, so the output shows which run stored them.
package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
)

const consumer = "regrant"

var (
	ctx    = context.Background()
	marker string
)

func main() {
	log.SetFlags(log.Lshortfile)
	marker = os.Args[2]
	switch args := os.Args[3:]; os.Args[1] {
	case "deliver":
		client := connect(args[0], args[1])
		deliverEvents(client.Do)
		deliverRequests(client)
		holdLease(client)
		check(client.Close())
	case "create-tables":
		openDatabase(args[0], args[1]).createTables()
	case "inbox":
		deliverEvents(openDatabase(args[0], args[1]).inbox())
	case "enqueue":
		openDatabase(args[0], args[1]).enqueue()
	case "relay":
		openDatabase(args[0], args[1]).relay()
	case "run-unprotected":
		runUnprotected(args[0])
	case "reconcile":
		reconcile(args[0], args[1], args[2])
	default:
		log.Fatalf("unknown command %q", os.Args[1])
	}
}

func connect(url, key string, options ...warifu.Option) *warifu.Client {
	return must(warifu.New(url, append(options, warifu.WithAPIKey(key), warifu.WithTimeout(time.Minute))...))
}

// doFunc is Client.Do, or its equivalent on the inbox.
type doFunc func(context.Context, warifu.Event, warifu.Handler, ...warifu.ClaimOption) (warifu.Result, error)

// deliverEvents covers each kind of stored result, then reuses an ID with other content.
func deliverEvents(do doFunc) {
	for _, d := range []struct{ id, content string }{
		{"small", "a"}, {"large", "b"}, {"rejected", "c"}, {"small", "changed"},
	} {
		result, err := do(ctx, event(d.id, d.content), handler(d.id))
		var rejected *warifu.RejectedError
		mismatch := errors.Is(err, warifu.ErrMismatch)
		if mismatch != (d.content == "changed") || err != nil && !mismatch && !errors.As(err, &rejected) {
			log.Fatalf("event %s with content %q: error %v", d.id, d.content, err)
		}
		printResult(d.id, result)
		fmt.Println("  replayed:", result.Replayed, "completed:", result.CompletedAt.UTC(), "expires:", result.ExpiresAt.UTC())
	}
}

func event(id, content string) warifu.Event {
	document := fmt.Appendf(nil, `{"total": 1.50, "content": %q}`, content)
	return warifu.Event{Consumer: consumer, ID: id, Digests: []warifu.Digest{digest.Raw(document), must(digest.JSON("order", 1, document))}}
}

func handler(id string) warifu.Handler {
	return func(context.Context, warifu.Grant) (warifu.Completion, error) {
		done := warifu.Completion{Body: []byte(marker), ContentType: "text/plain", Metadata: map[string]string{"run": marker, "city": "東京"}}
		switch id {
		case "large": // stored out of line
			done.Body = []byte(strings.Repeat(marker, 30_000))
		case "rejected":
			return warifu.Completion{}, warifu.Reject(done)
		}
		return done, nil
	}
}

func printResult(id string, r warifu.Result) {
	fmt.Printf("%s: %v %.12q %x %s %v\n", id, r.Outcome, r.Body, sha256.Sum256(r.Body), r.ContentType, r.Metadata)
}

// holdLease leaves a claim unfinished. A repeated claim by the same attempt gets the same grant.
func holdLease(client *warifu.Client) {
	claim := must(client.Claim(ctx, event("unfinished", "d"), warifu.WithAttemptID("6f1c0b52-3a77-4c0e-9d55-0a4b8e2f7c19"), warifu.WithLease(10*time.Minute)))
	record := must(client.Lookup(ctx, consumer, "unfinished"))
	fmt.Println(claim.Decision, claim.Grant.Fence, record.State, record.AttemptID, record.Attempt, record.DigestSchemes, record.ClaimedAt.UTC())
}

func check(err error) {
	if err != nil {
		_ = log.Output(2, err.Error())
		os.Exit(1)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		_ = log.Output(2, err.Error())
		os.Exit(1)
	}
	return v
}
