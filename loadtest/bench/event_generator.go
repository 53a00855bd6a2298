package main

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"sync/atomic"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/storage/claim"
)

// Benchmark events belong to one consumer, and have a UUID-like ID and a digest the size of a
// SHA-256.
const (
	consumer     = "inventory"
	digestScheme = "jcs-sha256/order.v2"
	digestLen    = 32
	eventIDLen   = 33
)

// eventGenerator generates distinct events. Event n depends only on n and the seed.
type eventGenerator struct {
	seed uint64
	next atomic.Uint64
}

// newEventGenerator returns a generator with a random seed, so that its events are new to any store.
func newEventGenerator() *eventGenerator { return &eventGenerator{seed: rand.Uint64()} }

// take reserves n consecutive event numbers and returns the first.
func (e *eventGenerator) take(n int) uint64 { return e.next.Add(uint64(n)) - uint64(n) } //nolint:gosec // n is not negative

// mix is splitmix64: a bijection, so that different numbers stay different.
func mix(x uint64) uint64 {
	x += 0x9E3779B97F4A7C15
	x = (x ^ x>>30) * 0xBF58476D1CE4E5B9
	x = (x ^ x>>27) * 0x94D049BB133111EB
	return x ^ x>>31
}

func (e *eventGenerator) appendID(dst []byte, n uint64) []byte {
	var raw [8]byte
	binary.BigEndian.PutUint64(raw[:], mix(e.seed^n))
	dst = append(hex.AppendEncode(dst, raw[:]), '-')
	binary.BigEndian.PutUint64(raw[:], mix(e.seed)+n)
	return hex.AppendEncode(dst, raw[:])
}

func (e *eventGenerator) id(n uint64) string {
	var buf [eventIDLen]byte
	return string(e.appendID(buf[:0], n))
}

func (e *eventGenerator) appendDigest(dst []byte, n uint64) []byte {
	for i := range uint64(digestLen / 8) {
		dst = binary.BigEndian.AppendUint64(dst, mix(e.seed^n^(i+1)<<56))
	}
	return dst
}

// requests returns store-level requests for n new events. They share a few buffers, so that the
// benchmark allocates about as much as the server does when it decodes a batch.
func (e *eventGenerator) requests(n int) []claim.Request {
	first := e.take(n)
	ids := make([]byte, 0, n*eventIDLen)
	digests := make([]byte, 0, n*digestLen)
	for i := range uint64(n) { //nolint:gosec // n is not negative
		ids = e.appendID(ids, first+i)
		digests = e.appendDigest(digests, first+i)
	}
	allIDs := string(ids)
	listed := make([]claim.Digest, n)
	reqs := make([]claim.Request, n)
	for i := range reqs {
		listed[i] = claim.Digest{Scheme: digestScheme, Value: digests[i*digestLen : (i+1)*digestLen : (i+1)*digestLen]}
		r := &reqs[i]
		r.Key = claim.Key{Tenant: 1, Consumer: consumer, EventID: allIDs[i*eventIDLen : (i+1)*eventIDLen]}
		binary.BigEndian.PutUint64(r.Attempt[:], mix(first+uint64(i)))
		binary.BigEndian.PutUint64(r.Attempt[8:], e.seed+first+uint64(i))
		r.Digests = listed[i : i+1 : i+1]
		r.InsertBefore, r.Lease, r.Policy = claim.Never, claim.LeaseDefault, claim.DefaultPolicy()
	}
	return reqs
}

func (e *eventGenerator) event(n uint64) warifu.Event {
	return warifu.Event{
		Consumer: consumer, ID: e.id(n),
		Digests: []warifu.Digest{{Scheme: digestScheme, Value: e.appendDigest(make([]byte, 0, digestLen), n)}},
	}
}
