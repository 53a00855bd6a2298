package warifu_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// stepVectors is sdk/vectors/steps.json, which that folder's README describes.
type stepVectors struct {
	Format int
	Keys   []struct {
		Consumer, Name, Key string
		EventID             string `json:"event_id"`
	}
	Cases []struct {
		Name           string
		Hold           bool
		ResultBytesMax int `json:"result_bytes_max"`
		Attempts       []attemptVector
	}
}

type attemptVector struct {
	LeaseExpired                    bool   `json:"lease_expired"`
	EventLookup                     string `json:"event_lookup"`
	Lookups, Record                 map[string]string
	Decision, Handler, Error, State string
	Steps                           []stepVector
}

type stepVector struct {
	Name, Does, Expect string
	Held               bool
	Result, Value      any
}

var vectorErrors = map[string]error{"no-effect": warifu.Retryable(errProvider), "unknown": errProvider, "rejects": warifu.Reject(warifu.Completion{})}

func readStepVectors(t *testing.T) (v stepVectors) {
	t.Helper()
	text, err := os.ReadFile("../../vectors/steps.json")
	if err != nil {
		t.Fatal(err)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&v); err != nil || v.Format != 1 || len(v.Keys) == 0 || len(v.Cases) == 0 {
		t.Fatalf("format %d, %d keys, %d cases, error %v", v.Format, len(v.Keys), len(v.Cases), err)
	}
	return v
}

func TestStepKeysMatchTheSharedVectors(t *testing.T) {
	for _, want := range readStepVectors(t).Keys {
		client := warifutest.NewServer(t).Client()
		got, _, err := warifu.DoJSON(t.Context(), client, warifu.Event{Consumer: want.Consumer, ID: want.EventID}, func(ctx context.Context, _ warifu.Grant) (string, error) {
			return warifu.Step(ctx, want.Name, func(ctx context.Context) (string, error) { return warifu.StepKey(ctx), nil })
		})
		if err != nil || got != want.Key {
			t.Errorf("key %q, error %v; want %+v", got, err, want)
		}
	}
}

func TestStepsMatchTheSharedVectors(t *testing.T) {
	for _, c := range readStepVectors(t).Cases {
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := warifutest.NewServer(t)
				server.Consumer("checkout", warifutest.Policy{Hold: c.Hold, ResultBytesMax: c.ResultBytesMax})
				for i, a := range c.Attempts {
					if a.LeaseExpired {
						server.Clock.Advance(time.Minute)
					}
					got, want := a.deliver(t, server.Client()), cmp.Or(a.Decision, a.Error) // a new client remembers nothing
					record, statuses := server.Lookup("checkout", "order"), map[string]string{}
					for _, s := range record.Steps {
						statuses[s.Name] = map[[2]bool]string{{true, false}: "FINISHED", {false, true}: "STARTED", {}: "NO_EFFECT"}[[2]bool{s.Finished, s.Open}]
					}
					if got != want || record.State.String() != a.State || !maps.Equal(statuses, a.Record) {
						t.Fatalf("attempt %d: %s, %s with %v; want %s, %s with %v", i+1, got, record.State, statuses, want, a.State, a.Record)
					}
				}
			})
		})
	}
}

// deliver returns the decision if the handler has not run, and otherwise the kind of error.
func (a *attemptVector) deliver(t *testing.T, client *warifu.Client) string {
	t.Helper()
	ran := false
	_, err := client.Do(t.Context(), warifu.Event{Consumer: "checkout", ID: "order"}, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
		ran = true
		var first error
		for _, s := range a.Steps {
			first = cmp.Or(first, s.run(ctx, t))
		}
		if a.Handler == "passes-error" {
			return warifu.Completion{}, first
		}
		return warifu.Completion{}, vectorErrors[a.Handler]
	}, a.options()...)
	switch {
	case !ran && errors.Is(err, warifu.ErrInDoubt):
		return "IN_DOUBT"
	case !ran && errors.Is(err, warifu.ErrInProgress):
		return "IN_PROGRESS"
	case !ran:
		return "no run: " + err.Error()
	case err == nil:
		return "none"
	case errors.Is(err, warifu.ErrRejected):
		return "rejected"
	case warifu.DispositionOf(warifu.Result{}, err).Kind == warifu.ActionPark && !warifu.IsRetryable(err):
		return "in-doubt"
	case warifu.IsRetryable(err):
		return "no-effect"
	}
	return "unknown"
}

func (a *attemptVector) options() (opts []warifu.ClaimOption) {
	failures := map[string]error{"fails": errProvider}
	for name, answer := range a.Lookups {
		opts = append(opts, warifu.WithStepRecovery(name, 0, func(context.Context, warifu.Doubt) (string, bool, error) {
			return "looked up", answer == "found", failures[answer]
		}))
	}
	if a.EventLookup != "" {
		opts = append(opts, warifu.WithRecovery(0, func(context.Context, warifu.Doubt) (warifu.Completion, bool, error) {
			return warifu.Completion{}, a.EventLookup == "found", failures[a.EventLookup]
		}))
	}
	return opts
}

func (s *stepVector) run(ctx context.Context, t *testing.T) error {
	t.Helper()
	var opts []warifu.StepOption
	if s.Held {
		opts = append(opts, warifu.Hold())
	}
	ran := false
	value, err := warifu.Step(ctx, s.Name, func(context.Context) (any, error) { ran = true; return s.Result, vectorErrors[s.Does] }, opts...)
	met := map[string]bool{
		"runs":      ran && errors.Is(err, vectorErrors[s.Does]) && reflect.DeepEqual(value, s.Result),
		"replays":   !ran && err == nil && reflect.DeepEqual(value, s.Value),
		"invalid":   !ran && errors.Is(err, warifu.ErrInvalid),
		"no-result": !ran && errors.Is(err, warifu.ErrNoResult),
	}
	if !met[s.Expect] {
		t.Errorf("step %+v: ran %t, value %v, error %v", *s, ran, value, err)
	}
	return err
}
