package inbox_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The first run commits its transaction, but fails before the step's result is saved.
func TestTransactionInAStepCommitsOnce(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		in, server := s.newInbox(t, nil), warifutest.NewServer(t)
		for _, end := range []error{errors.New("the connection broke"), nil} {
			_, err := server.Client().Do(t.Context(), warifu.Event{Consumer: "checkout", ID: "order"}, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
				_, err := warifu.Step(ctx, "reserve", func(ctx context.Context) ([]byte, error) {
					result, err := s.deliver(ctx, in, warifu.StepKey(ctx), "item", -3)
					return result.Body, errors.Join(err, end)
				})
				return warifu.Completion{}, err
			})
			if !errors.Is(err, end) {
				t.Fatalf("Do = %v, want %v", err, end)
			}
			server.Clock.Advance(time.Minute)
		}
		s.wantStockAndRecords(t, "item", 97, 1)
	})
}
