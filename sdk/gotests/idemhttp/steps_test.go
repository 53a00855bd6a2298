package idemhttp_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The first charge goes through, but its response is lost. The first mail fails without an effect.
func TestRetriedRequestRepeatsNoStep(t *testing.T) {
	t.Parallel()
	for _, entry := range []string{"middleware", "receiver"} {
		t.Run(entry, func(t *testing.T) {
			t.Parallel()
			var runs []string
			checkout := func(ctx context.Context) error {
				step := func(name string, first error, opts ...warifu.StepOption) error {
					_, err := warifu.Step(ctx, name, func(context.Context) (string, error) {
						if runs = append(runs, name); slices.Index(runs, name) == len(runs)-1 {
							return "", first
						}
						return "", nil
					}, opts...)
					return err
				}
				if err := errors.Join(step("reserve", nil), step("charge", errors.New("timeout"), warifu.Hold())); err != nil {
					return err
				}
				return step("mail", warifu.Retryable(errors.New("refused")))
			}
			server := warifutest.NewServer(t)
			handler := checkoutHandler(t, entry, server.Client(), checkout)
			for i, accepted := range []bool{false, false, true, true} {
				r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/orders", strings.NewReader(`{"id":"order-1"}`))
				r.Header.Set("Idempotency-Key", `"8e03978e-40d5-43dd-bc93-6894a57f9324"`)
				w := httptest.NewRecorder()
				if handler.ServeHTTP(w, r); (w.Code < http.StatusMultipleChoices) != accepted {
					t.Fatalf("request %d: status %d: %s", i+1, w.Code, w.Body)
				}
				server.Clock.Advance(time.Minute)
			}
			if want := []string{"reserve", "charge", "mail", "mail"}; !slices.Equal(runs, want) {
				t.Errorf("runs = %v, want %v", runs, want)
			}
		})
	}
}

func checkoutHandler(t *testing.T, entry string, client *warifu.Client, checkout func(context.Context) error) http.Handler {
	t.Helper()
	logger := slog.New(slog.DiscardHandler)
	recoveries := []warifu.ClaimOption{warifu.WithStepRecovery("charge", 0, func(context.Context, warifu.Doubt) (string, bool, error) { return "", true, nil })}
	if entry == "receiver" {
		receiver, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{
			Backend: client, Consumer: "checkout", ID: idemhttp.JSONPointer("/id"), Recoveries: recoveries, Logger: logger,
			Sender: func(*http.Request, []byte) (string, error) { return "shop", nil },
			Handle: func(ctx context.Context, _ idemhttp.Delivery) error { return checkout(ctx) },
		})
		if err != nil {
			t.Fatal(err)
		}
		return receiver
	}
	m, err := idemhttp.New(idemhttp.Config{
		Backend: client, Consumer: "checkout", Recoveries: recoveries, Logger: logger, Principal: func(*http.Request) (string, error) { return "acme", nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if checkout(r.Context()) != nil {
			w.WriteHeader(http.StatusServiceUnavailable) // this releases the key, unless a step's outcome is unknown
		}
	}))
}
