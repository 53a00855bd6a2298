package server

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

const fuzzAttempt = "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01"

// Arbitrary bytes, as a binary or JSON batch, must get 200 or 400 without a panic.
// The store fails the test if it receives a request that breaks a limit.
func FuzzBatchClaimDecode(f *testing.F) {
	good := &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
		{Consumer: "orders", EventId: "e", AttemptId: fuzzAttempt, Digests: []*warifuv1.Digest{{Scheme: "raw", Value: []byte{1}}}},
		{Consumer: "held", EventId: "f", Record: &warifuv1.Completion{Outcome: 1, Metadata: map[string]string{"a": "b"}}},
	}}
	binary, err := proto.Marshal(good)
	if err != nil {
		f.Fatal(err)
	}
	text, err := protojson.Marshal(good)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(binary, false)
	f.Add(text, true)
	f.Add([]byte(`{"items":[{"consumer":"orders","eventId":"\ud800"}]}`), true)
	f.Add([]byte(`{"items":[null,{"lease":"-1s","wait":"1s","eventTime":"0001-01-01T00:00:00Z"}]}`), true)
	h := newFuzzServer(f)
	f.Fuzz(func(t *testing.T, body []byte, json bool) {
		req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/warifu.v1.ClaimService/BatchClaim", bytes.NewReader(body))
		req.Header.Set("Content-Type", "application/proto")
		if json {
			req.Header.Set("Content-Type", "application/json")
		}
		req.Header.Set("Authorization", "Bearer "+h.key)
		h.store.reset(t)
		w := httptest.NewRecorder()
		h.server.Handler().ServeHTTP(w, req)
		if w.Code != http.StatusOK && w.Code != http.StatusBadRequest {
			t.Fatalf("status %d, want 200 or 400: %s", w.Code, w.Body)
		}
	})
}

func mustTable(tb testing.TB, keys ...tenant.Key) *tenant.Table {
	tb.Helper()
	table, err := tenant.NewTable([]tenant.Config{{
		ID: 1, Name: "shop", Keys: keys, Consumers: []tenant.ConsumerConfig{{Name: "orders"}, {Name: "held", Hold: true}},
	}})
	if err != nil {
		tb.Fatal(err)
	}
	return table
}

// fuzzServer is a server over a store that checks what reaches it.
type fuzzServer struct {
	server *Server
	store  *validatingStore
	key    string
}

func newFuzzServer(f *testing.F) *fuzzServer {
	f.Helper()
	clock := storagetest.NewClock(storagetest.Start)
	text, key := tenant.NewKey("fuzz")
	h := &fuzzServer{store: &validatingStore{Model: storagetest.NewModel(clock.Now, claim.SweepGrace)}, key: text}
	var err error
	h.server, err = New(Config{Store: h.store, Directory: tenant.NewDirectory(mustTable(f, key)), Clock: clock.Now})
	if err != nil {
		f.Fatal(err)
	}
	runUntilCleanup(f, h.server)
	return h
}
