package idemrpc_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestRetriedCallLooksUpItsOpenStep(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	lookup := warifu.WithStepRecovery("charge", 0, func(context.Context, warifu.Doubt) (string, bool, error) { return "found", true, nil })
	pay := serve(r, idemrpc.Config{Recoveries: []warifu.ClaimOption{lookup}}, func(ctx context.Context, _ *message) (*message, error) {
		receipt, err := warifu.Step(ctx, "charge", func(context.Context) (string, error) { return "", errors.New("timeout") }, warifu.Hold())
		return &message{Reason: receipt}, err
	})
	if _, err := pay("key", &message{}); err == nil {
		t.Fatal("the first call has succeeded")
	}
	r.warifu.Clock.Advance(time.Minute)
	r.want(summary(pay("key", &message{})), "found", 2)
}
