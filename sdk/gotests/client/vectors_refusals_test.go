package warifu_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"
	"uuid"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// refusal is a vector that all SDKs share: a call with one invalid argument, and the expected error.
type refusal struct {
	Name       string `json:"name"`
	Call       string `json:"call"`
	Set        string `json:"set"` // the argument that Text, Times, Number or IllFormed replaces
	Text       string `json:"text"`
	Times      int    `json:"times"`
	Number     int64  `json:"number"`
	IllFormed  bool   `json:"ill_formed"`
	Kind       string `json:"kind"`
	Reason     string `json:"reason"`
	Field      string `json:"field"`
	Limit      string `json:"limit"`
	State      string `json:"state"`
	NotApplied bool   `json:"not_applied"`
	Error      string `json:"error"`
}

// badOptions is a vector of invalid client options, and the expected error.
type badOptions struct {
	Name    string `json:"name"`
	Options struct {
		URL            string `json:"url"`
		APIKey         string `json:"api_key"`
		TimeoutMs      int64  `json:"timeout_ms"`
		Tries          int    `json:"tries"`
		DelayMinMs     int64  `json:"delay_min_ms"`
		DelayMaxMs     int64  `json:"delay_max_ms"`
		ItemsMax       int    `json:"items_max"`
		Senders        int    `json:"senders"`
		FailurePolicy  string `json:"failure_policy"`
		MemoryBytes    int64  `json:"memory_bytes"`
		CloseTimeoutMs int64  `json:"close_timeout_ms"`
		HedgingMs      int64  `json:"hedging_ms"`
	} `json:"options"`
	Error string `json:"error"`
}

type refusalFile struct {
	Format   int          `json:"format"`
	Refusals []refusal    `json:"refusals"`
	Options  []badOptions `json:"options"`
}

func loadRefusalVectors(t *testing.T) refusalFile {
	t.Helper()
	text, err := os.ReadFile("../../vectors/refusals.json")
	if err != nil {
		t.Fatal(err)
	}
	var file refusalFile
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&file); err != nil {
		t.Fatal(err)
	}
	if file.Format != 1 || len(file.Refusals) == 0 || len(file.Options) == 0 {
		t.Fatalf("format %d with %d refusals and %d options, want format 1 and some of each", file.Format, len(file.Refusals), len(file.Options))
	}
	return file
}

// refusalKinds maps the vectors' error names to this SDK's errors.
var refusalKinds = map[string]error{
	"INVALID": warifu.ErrInvalid, "UNAUTHENTICATED": warifu.ErrUnauthenticated, "STALE": warifu.ErrStale,
	"RESULT_CONFLICT": warifu.ErrResultConflict, "ATTEMPT_ENDED": warifu.ErrAttemptEnded, "CLOSED": warifu.ErrClosed,
}

func TestErrorsOfInvalidCallsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	url := srv.Listen()
	open := func(key string) *warifu.Client {
		c, err := warifu.New(url, warifu.WithAPIKey(key))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	client, closed := open(srv.APIKey), open(srv.APIKey)
	_ = closed.Close()
	for _, r := range loadRefusalVectors(t).Refusals { // sequential, because an error names the item's index in its batch
		c := client
		switch r.Set {
		case "api_key":
			c = open(r.Text)
		case "closed":
			c = closed
		}
		args := validCallArgs()
		if err := args.invalidate(t, client, &r); err != nil {
			t.Fatalf("%s: %v", r.Name, err)
		}
		r.check(t, args.invoke(t.Context(), c, r.Call))
	}
}

func (r *refusal) check(t *testing.T, err error) {
	t.Helper()
	e, ok := errors.AsType[*warifu.Error](err)
	if !ok {
		t.Errorf("%s: error is %T: %v, want a *warifu.Error", r.Name, err, err)
		return
	}
	kind, known := refusalKinds[r.Kind]
	text, _, _ := strings.Cut(e.Error(), "; request ")
	state := e.State.String()
	if e.State == warifu.StateUnknown {
		state = ""
	}
	if !known || !errors.Is(e, kind) || e.Reason != r.Reason || e.Field != r.Field || e.Limit != r.Limit ||
		state != r.State || e.NotApplied != r.NotApplied || text != r.Error {
		t.Errorf("%s: %q: reason %q, field %q, limit %q, state %q, not applied %v; want\n%q", r.Name, text, e.Reason, e.Field, e.Limit, state, e.NotApplied, r.Error)
	}
	if (e.RequestID != "") != (r.Reason != "") {
		t.Errorf("%s: request ID %q with reason %q, want both or neither", r.Name, e.RequestID, e.Reason)
	}
}

// callArgs holds the arguments of every kind of call.
type callArgs struct {
	event      warifu.Event
	grant      warifu.Grant
	completion warifu.Completion
	lease      time.Duration
	opts       []warifu.ClaimOption
	rejections []warifu.RejectionKind
}

type firstRefusalError struct{ error }
type secondRefusalError struct{ error }

func validCallArgs() *callArgs {
	id := uuid.New().String()
	return &callArgs{
		event:      warifu.Event{Consumer: "inventory", ID: id, Digests: []warifu.Digest{{Scheme: "raw/v1", Value: []byte{1}}}},
		grant:      warifu.Grant{Consumer: "inventory", EventID: id, AttemptID: uuid.New().String(), Fence: 1},
		completion: warifu.Completion{Body: []byte("done"), ContentType: "text/plain"},
	}
}

// invalidate changes the one argument that the vector names.
func (b *callArgs) invalidate(t *testing.T, c *warifu.Client, r *refusal) error {
	t.Helper()
	text := strings.Repeat(r.Text, max(1, r.Times))
	if r.IllFormed {
		text = "a\xff"
	}
	number := time.Duration(r.Number) * time.Millisecond
	switch r.Set {
	case "api_key", "closed", "nothing":
	case "consumer":
		b.event.Consumer, b.grant.Consumer = text, text
	case "event_id":
		b.event.ID, b.grant.EventID = text, text
	case "attempt_id":
		b.grant.AttemptID, b.opts = text, []warifu.ClaimOption{warifu.WithAttemptID(text)}
	case "fence":
		b.grant.Fence = r.Number
	case "digests":
		b.event.Digests = nil
		for n := range r.Times {
			b.event.Digests = append(b.event.Digests, warifu.Digest{Scheme: "raw/v" + string(rune('1'+n)), Value: []byte{1}})
		}
	case "scheme_twice":
		b.event.Digests = append(b.event.Digests, b.event.Digests[0])
	case "digest_scheme":
		b.event.Digests[0].Scheme = text
	case "digest_value":
		b.event.Digests[0].Value = make([]byte, r.Times)
	case "lease_ms":
		b.lease, b.opts = number, []warifu.ClaimOption{warifu.WithLease(number)}
	case "wait_ms":
		b.opts = []warifu.ClaimOption{warifu.WithWait(number)}
	case "event_time_ms":
		b.event.Time = time.Now().Add(number)
	case "content_type":
		b.completion.ContentType = text
	case "metadata":
		b.completion.Metadata = map[string]string{}
		for n := range r.Times {
			b.completion.Metadata["name-"+string(rune('a'+n))] = ""
		}
	case "metadata_key":
		b.completion.Metadata = map[string]string{text: "value"}
	case "metadata_value":
		b.completion.Metadata = map[string]string{"name": text}
	case "rejections":
		b.rejections = []warifu.RejectionKind{warifu.Rejection[firstRefusalError](text)}
	case "rejections_twice":
		b.rejections = []warifu.RejectionKind{warifu.Rejection[firstRefusalError](text), warifu.Rejection[secondRefusalError](text)}
	case "released", "completed":
		return b.endAttempt(t.Context(), c, r.Set)
	default:
		t.Fatalf("the vector sets the unknown argument %s", r.Set)
	}
	return nil
}

// endAttempt claims the event, and then releases or completes the grant.
func (b *callArgs) endAttempt(ctx context.Context, c *warifu.Client, write string) error {
	claim, err := c.Claim(ctx, b.event)
	if err != nil {
		return err
	}
	b.grant, b.opts = claim.Grant, []warifu.ClaimOption{warifu.WithAttemptID(claim.Grant.AttemptID)}
	if write == "released" {
		return c.Release(ctx, b.grant)
	}
	return c.Complete(ctx, b.grant, warifu.Completion{Body: []byte("another")})
}

func (b *callArgs) invoke(ctx context.Context, c *warifu.Client, call string) (err error) {
	switch call {
	case "claim":
		_, err = c.Claim(ctx, b.event, b.opts...)
	case "record":
		_, err = c.Record(ctx, b.event, b.completion, b.opts...)
	case "complete":
		err = c.Complete(ctx, b.grant, b.completion)
	case "extend":
		_, err = c.Extend(ctx, b.grant, b.lease)
	case "release":
		err = c.Release(ctx, b.grant)
	case "lookup":
		_, err = c.Lookup(ctx, b.event.Consumer, b.event.ID)
	case "policy":
		_, err = c.Policy(ctx, b.event.Consumer)
	case "do":
		_, err = c.Do(ctx, b.event, func(context.Context, warifu.Grant) (warifu.Completion, error) {
			return warifu.Completion{}, errors.New("the handler ran")
		}, warifu.WithRejections(b.rejections...))
	default:
		err = errors.New("unknown call " + call)
	}
	return err
}

func TestErrorsOfInvalidOptionsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	policies := map[string]warifu.FailurePolicy{
		"AS_DECLARED": warifu.AsDeclared, "FAIL_CLOSED": warifu.FailClosed, "FAIL_OPEN": warifu.FailOpen, "": warifu.AsDeclared,
	}
	ms := func(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
	for _, b := range loadRefusalVectors(t).Options {
		o := &b.Options
		policy, known := policies[o.FailurePolicy]
		if !known {
			policy = 99
		}
		_, err := warifu.New(o.URL, warifu.WithAPIKey(o.APIKey), warifu.WithTimeout(ms(o.TimeoutMs)),
			warifu.WithRetry(warifu.RetryPolicy{Tries: o.Tries, DelayMin: ms(o.DelayMinMs), DelayMax: ms(o.DelayMaxMs)}),
			warifu.WithBatching(warifu.Batching{ItemsMax: o.ItemsMax, Senders: o.Senders}), warifu.WithFailurePolicy(policy),
			warifu.WithMemory(o.MemoryBytes), warifu.WithCloseTimeout(ms(o.CloseTimeoutMs)), warifu.WithHedging(ms(o.HedgingMs)))
		if err == nil || err.Error() != b.Error {
			t.Errorf("%s: %q, want %q", b.Name, err, b.Error)
		}
	}
}
