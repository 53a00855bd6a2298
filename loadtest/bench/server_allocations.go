package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/pebble"
)

// serverAllocationsExperiment only reports figures. It has no pass or fail threshold.
func serverAllocationsExperiment(_ context.Context, f *fixture) (*ratio.Experiment, error) {
	const side = "server, batches of 256"
	j := job{Role: "allocations", Keys: allocationBatch * allocationBatches}
	return &ratio.Experiment{
		Name: f.name, Sides: []ratio.Side{f.freshStoreSide(side, "", j)},
		Floors: []ratio.Floor{
			{ID: f.name, What: "allocations per claim in the server", Side: side, Key: allocsPerClaim},
			{ID: f.name, What: "bytes allocated per claim in the server", Side: side, Key: bytesPerClaim},
		},
	}, nil
}

const (
	allocationBatch   = 256
	allocationBatches = 400
)

// Keys of Sample.Extra.
const (
	allocsPerClaim = "allocs_per_claim"
	bytesPerClaim  = "alloc_bytes_per_claim"
)

// measureServerAllocations counts the server's allocations per claim, including the store's background work. It
// encodes the requests in advance and discards the responses, so that no client code is counted.
func measureServerAllocations(ctx context.Context, j *job) (s measure.Sample, err error) {
	batches := j.Keys / allocationBatch
	err = withStore(ctx, j, func(ctx context.Context, store *pebble.Store) (err error) {
		handler, key, stop, err := startInProcessServer(ctx, store)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
		bodies, err := encodedBatches(batches + 1)
		if err != nil {
			return err
		}
		if err := postBatch(ctx, handler, key, bodies[0]); err != nil {
			return err
		}
		var before, after runtime.MemStats
		began := time.Now()
		runtime.ReadMemStats(&before)
		for _, body := range bodies[1:] {
			if err := postBatch(ctx, handler, key, body); err != nil {
				return err
			}
		}
		runtime.ReadMemStats(&after)
		claims := float64(batches * allocationBatch)
		s = measure.Sample{Ops: int64(claims), Seconds: time.Since(began).Seconds(), Extra: map[string]float64{
			allocsPerClaim: float64(after.Mallocs-before.Mallocs) / claims,
			bytesPerClaim:  float64(after.TotalAlloc-before.TotalAlloc) / claims,
		}}
		return nil
	})
	return s, err
}

// startInProcessServer runs a single-tenant server on store. It returns the handler, the API key and a stop
// function.
func startInProcessServer(ctx context.Context, store *pebble.Store) (http.Handler, string, func() error, error) {
	apiKey, key := tenant.NewKey("bench")
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "bench", Keys: []tenant.Key{key}}})
	if err != nil {
		return nil, "", nil, err
	}
	srv, err := server.New(server.Config{Store: store, Directory: tenant.NewDirectory(table), Clock: time.Now})
	if err != nil {
		return nil, "", nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(ctx) }()
	return srv.Handler(), apiKey, func() error { cancel(); return <-ended }, nil
}

func encodedBatches(n int) ([][]byte, error) {
	gen := newEventGenerator()
	bodies := make([][]byte, n)
	for i := range bodies {
		m := &warifuv1.BatchClaimRequest{}
		for range allocationBatch {
			at := gen.take(1)
			m.Items = append(m.Items, &warifuv1.ClaimRequest{
				Consumer: consumer, EventId: gen.id(at), AttemptId: uuid.NewString(),
				Digests: []*warifuv1.Digest{{Scheme: digestScheme, Value: gen.appendDigest(nil, at)}},
			})
		}
		var err error
		if bodies[i], err = proto.Marshal(m); err != nil {
			return nil, err
		}
	}
	return bodies, nil
}

// postBatch passes one batch request to h. Its own allocations are counted too, but are negligible
// per claim.
func postBatch(ctx context.Context, h http.Handler, key string, body []byte) error {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, warifuv1connect.ClaimServiceBatchClaimProcedure, bytes.NewReader(body))
	r.Header.Set("Content-Type", "application/proto")
	r.Header.Set("Authorization", "Bearer "+key)
	w := discardWriter{header: http.Header{}, status: http.StatusOK}
	h.ServeHTTP(&w, r)
	if w.status != http.StatusOK {
		return fmt.Errorf("a batch request returned status %d", w.status)
	}
	return nil
}

type discardWriter struct {
	header http.Header
	status int
}

func (d *discardWriter) Header() http.Header         { return d.header }
func (d *discardWriter) WriteHeader(status int)      { d.status = status }
func (d *discardWriter) Write(b []byte) (int, error) { return len(b), nil }
