package warifu

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// gatedRPC does not read a request until its gate is closed.
type gatedRPC struct {
	warifuv1connect.ClaimServiceClient
	gate chan struct{}
}

func (l *gatedRPC) BatchClaim(ctx context.Context, r *warifuv1.BatchClaimRequest) (*warifuv1.BatchClaimResponse, error) {
	<-l.gate
	return l.ClaimServiceClient.BatchClaim(ctx, r)
}

func (l *gatedRPC) BatchComplete(ctx context.Context, r *warifuv1.BatchCompleteRequest) (*warifuv1.BatchCompleteResponse, error) {
	<-l.gate
	return l.ClaimServiceClient.BatchComplete(ctx, r)
}

// The request is still queued when the call returns. It must not see the caller's later writes.
func TestCallerMayReuseItsBuffersAfterACanceledCall(t *testing.T) {
	t.Parallel()
	const attempt = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11"
	for name, call := range map[string]func(context.Context, *Client, Grant, *Event, *Completion) error{
		"claim": func(ctx context.Context, c *Client, _ Grant, e *Event, _ *Completion) error {
			return errOf(c.Claim(ctx, *e, WithAttemptID(attempt)))
		},
		"record": func(ctx context.Context, c *Client, _ Grant, e *Event, done *Completion) error {
			return errOf(c.Record(ctx, *e, *done, WithAttemptID(attempt)))
		},
		"complete": func(ctx context.Context, c *Client, g Grant, _ *Event, done *Completion) error {
			return c.Complete(ctx, g, *done)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				e, done := eventWithDigest("e", "content"), Completion{Body: []byte("body"), Metadata: map[string]string{"k": "v"}}
				digest := bytes.Clone(e.Digests[0].Value)
				held := Claim{}
				if name == "complete" {
					var err error
					if held, err = c.Claim(t.Context(), e, WithAttemptID(attempt)); err != nil {
						t.Fatal(err)
					}
				}
				late := &gatedRPC{c.requests.conn.RPC, make(chan struct{})}
				c.requests.conn.RPC = late
				ctx, cancel := context.WithCancel(t.Context())
				result := make(chan error, 1)
				go func() { result <- call(ctx, c, held.Grant, &e, &done) }()
				synctest.Wait()
				cancel()
				if err := <-result; !errors.Is(err, context.Canceled) || !errors.Is(err, ErrOutcomeUnknown) {
					t.Errorf("call = %v, want context.Canceled with an unknown outcome", err)
				}
				clear(e.Digests[0].Value)
				clear(done.Body)
				done.Metadata["k"], done.Metadata["other"] = "changed", "changed"
				close(late.gate)
				synctest.Wait()
				rec := f.record("e")
				if !bytes.Equal(rec.digest, digest) {
					t.Errorf("digest %x, want %x", rec.digest, digest)
				}
				if stored := rec.completion; name != "claim" && (string(stored.GetResult()) != "body" || len(stored.GetMetadata()) != 1 || stored.GetMetadata()["k"] != "v") {
					t.Errorf("stored completion = %v, want the original body and metadata", stored)
				}
			})
		})
	}
}

// A request's digests share one buffer, which is reused with the request.
func TestDigestsInAReusedBufferDoNotOverlap(t *testing.T) {
	t.Parallel()
	var item claimItem
	s := newClaimSettings(nil)
	for _, values := range [][]string{{"first", "second"}, {"a", "longer than all before together", "b"}, {"last"}} {
		e := event("e")
		for _, v := range values {
			e.Digests = append(e.Digests, Digest{Scheme: "s-" + v, Value: []byte(v)})
		}
		item.fill(&e, &s, nil)
		ds := item.request.GetDigests()
		if len(ds) != len(values) {
			t.Fatalf("%d digests, want %d", len(ds), len(values))
		}
		for n, v := range values {
			if string(ds[n].GetValue()) != v || ds[n].GetScheme() != "s-"+v || cap(ds[n].GetValue()) != len(v) {
				t.Errorf("digest %d of %q = %v, want its own scheme and value, with no spare capacity", n, values, ds[n])
			}
		}
		item.reset()
	}
}

// The test also checks that the result that the client keeps locally equals the one that it sent.
func TestReusedRequestSendsOnlyTheCurrentCompletion(t *testing.T) {
	t.Parallel()
	var item completeItem
	for _, c := range []struct {
		done    Completion
		omit    bool     // the request must leave out the body
		omitted Omission // the expected reason for a missing body
	}{
		{Completion{Outcome: Rejected, Body: []byte("body"), ContentType: "text/plain", Metadata: map[string]string{"a": "b"}}, true, TooLarge},
		{Completion{}, false, NotOmitted},
		{Completion{Body: []byte("small")}, false, NotOmitted},
		{Completion{Body: make([]byte, resultBytesMax+1)}, false, TooLarge},
		{Completion{Body: []byte("last")}, false, NotOmitted},
	} {
		item.fill(&Grant{Consumer: "inventory", EventID: "1"}, &preparedCompletion{Completion: c.done}, c.omit)
		sent := item.request.GetCompletion()
		if want := c.done.message(c.omit); !proto.Equal(sent, want) {
			t.Errorf("sent %v, want %v", sent, want)
		}
		local, want := c.done.storedOmitting(c.omitted), storedOf(sent)
		if local.Outcome != want.Outcome || local.Omitted != want.Omitted || !bytes.Equal(local.Body, want.Body) || local.ContentType != want.ContentType {
			t.Errorf("local result = %+v, want %+v", local, want)
		}
		item.reset()
	}
}
