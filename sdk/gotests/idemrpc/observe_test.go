package idemrpc_test

import (
	"log/slog"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// In observe mode every call runs. The last call goes to a middleware that deduplicates.
func TestEnforcingInterceptorReplaysObservedCalls(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	client := r.warifu.Client(warifu.WithObserve(true), warifu.WithLogger(slog.New(slog.DiscardHandler)))
	pay := serve(r, idemrpc.Config{Backend: client}, paid[message])
	// The calls are new, a duplicate, new, other content, and without a key. The numbers are the total runs.
	r.want(summary(pay("k1", &message{Reason: "a"})), "paid", 1)
	r.want(summary(pay("k1", &message{Reason: "a"})), "paid", 2)
	r.want(summary(pay("k2", &message{Reason: "a"})), "paid", 3)
	r.want(summary(pay("k2", &message{Reason: "b"})), "paid", 4)
	r.want(summary(pay("", &message{})), "paid", 5)
	if err := client.Close(); err != nil || client.Observed() != (warifu.ObserveStats{Recorded: 2, Duplicates: 1, Mismatches: 1, Unusable: 1}) {
		t.Errorf("stats = %+v, Close = %v; want 2 recorded, 1 duplicate, 1 mismatch and 1 unusable", client.Observed(), err)
	}
	r.want(summary(serve(r, idemrpc.Config{}, paid[message])("k1", &message{Reason: "a"})), "paid", 5)
}
