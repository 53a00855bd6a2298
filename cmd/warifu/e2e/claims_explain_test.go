package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	warifu "github.com/warifu/warifu/sdk/go"
)

func TestClaimsExplainShowsEachClaimsWorkerAndTrace(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)

	once := func(worker string) []string {
		return []string{"once", "--worker", worker, "--consumer", "reports", "--event-id", "e", "--", "true"}
	}
	// A worker name above 128 bytes is rejected before any claim.
	f.spawn(once(strings.Repeat("w", 129))...).Want(t, exit.OnceBroken, "", "")
	f.warifu("claims", "explain", "e").Want(t, exit.NotFound, "", "")
	f.spawn(once("cron\x1b[2J")...).Want(t, exit.OK, "", "")
	f.warifu("claims", "explain", "e").Want(t, exit.OK, `worker "cron\x1b[2J"`, "")
	f.warifu("claims", "explain", "e", "--consumer", "other").Want(t, exit.NotFound, "", "")
	f.warifu("claims", "explain", "e", "--tenant", "dev", "--api-key-file", f.path(operatorKeyFile)).Want(t, exit.OK, "reports: COMPLETED", "")

	// A busy client batches its claims and moves them to a stream.
	sdk, err := warifu.New(server.url, warifu.WithAPIKey(server.key), warifu.WithWorker("pod-7"), warifu.WithTimeout(commandTimeout))
	if err != nil {
		t.Fatal(err)
	}
	const callers, rounds = 16, 40
	traceOf := func(caller, round int) trace.TraceID { return trace.TraceID{1, byte(caller), byte(round)} }
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			for round := range rounds {
				ctx := trace.ContextWithSpanContext(t.Context(), trace.NewSpanContext(trace.SpanContextConfig{TraceID: traceOf(caller, round), SpanID: trace.SpanID{1}}))
				if _, err := sdk.Do(ctx, warifu.Event{Consumer: "busy", ID: fmt.Sprint(caller, "-", round)}, func(context.Context, warifu.Grant) (warifu.Completion, error) {
					return warifu.Completion{}, nil
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	if err := sdk.Close(); err != nil {
		t.Error(err)
	}
	for caller := range callers {
		got := f.warifu("claims", "explain", fmt.Sprint(caller, "-", rounds-1))
		got.Want(t, exit.OK, "worker pod-7,", "")
		got.Want(t, exit.OK, "trace "+traceOf(caller, rounds-1).String(), "")
	}
}

// A reference is an optional searchable label on a claim, such as the idempotency key behind a hashed
// event ID. Three claims share one reference here, and one of them also has it as its event ID.
func TestClaimsAreFoundByReference(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	sdk, err := warifu.New(server.url, warifu.WithAPIKey(server.key), warifu.WithTimeout(commandTimeout))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sdk.Close() }()
	const key = "key\x1b[2J"
	for id, d := range map[string]warifu.Description{
		"hash-1": {Operation: "POST /pay\nforged", Reference: key},
		"hash-2": {Reference: key},
		key:      {Reference: key},
		"odd":    {Operation: "\xff", Reference: strings.Repeat("€", 8<<20)},
	} {
		if c, err := sdk.Claim(t.Context(), warifu.Event{Consumer: "api", ID: id, Description: d}); err != nil || c.Decision != warifu.Granted {
			t.Fatalf("claim of %q: decision %v, error %v; want a grant", id, c.Decision, err)
		}
	}
	// Invalid UTF-8 is replaced, and a long reference is cut at a character boundary (255 bytes).
	want := warifu.Description{Operation: "\uFFFD", Reference: strings.Repeat("€", 85)}
	if rec, err := sdk.Lookup(t.Context(), "api", "odd"); err != nil || rec.Description != want {
		t.Errorf("record = %+v, error %v; want the description %+v", rec, err, want)
	}
	for _, args := range [][]string{{"claims", "get", "api", "hash-1"}, {"claims", "list", "--reference", key}, {"claims", "explain", key}} {
		got := f.warifu(args...)
		for _, text := range []string{"hash-1", `"POST /pay\nforged"`, `"key\x1b[2J"`} {
			got.Want(t, exit.OK, text, "")
		}
		if strings.ContainsAny(got.Stdout, "\x1b€") {
			t.Errorf("%q printed an escape or another claim: %q", args, got.Stdout)
		}
	}
	var all struct{ Histories []any }
	if f.warifu("claims", "explain", key, "-o", "json").Decode(t, &all); len(all.Histories) != 3 {
		t.Errorf("%d histories, want each of the 3 claims once", len(all.Histories))
	}
	f.warifu("claims", "explain", key, "--consumer", "other").Want(t, exit.NotFound, "", "")
	f.warifu("claims", "list", "--reference", "").Want(t, exit.Usage, "", "")
}
