package idemrpc

import (
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"slices"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/internal/observe"
)

// A request has two digests, and is a retry if either matches. During a rolling deploy, a client can
// send a field that only some servers know:
//
//   - The digest of the known fields matches among servers with one schema, in any codec.
//   - The digest of all fields matches between servers with different schemas. It cannot replace the
//     first, because JSON drops unknown fields, and an unknown map cannot be sorted.
const (
	schemeKnown = "rpc-known-sha256/v1"
	schemeAll   = "rpc-all-sha256/v1"
)

// fingerprint returns the content of the first digest, and saves the second for [backend.Do].
func (m *Middleware) fingerprint(r *http.Request, _ []byte) ([]byte, error) {
	x := exchangeOf(r.Context())
	all, err := canonical(x.request, m.cfg.IgnoreFields, true)
	if err != nil {
		return nil, err
	}
	x.digestOfAll = sha256.Sum256(all)
	return canonical(x.request, m.cfg.IgnoreFields, false)
}

// backend adds the second digest to each claim.
type backend struct{ next idemhttp.Backend }

// lookupBackend is a backend that can read a record, which idemhttp uses for Config.Previous.
type lookupBackend struct {
	backend
	recordSource
}

type recordSource interface {
	Lookup(ctx context.Context, consumer, eventID string) (warifu.Record, error)
}

func newBackend(next idemhttp.Backend) idemhttp.Backend {
	switch records := next.(type) {
	case nil:
		return nil
	case recordSource:
		return lookupBackend{backend{next}, records}
	}
	return backend{next}
}

// Do claims with both digests, and after a mismatch with each alone, because Warifu requires all
// the digests of a claim to match.
func (b backend) Do(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (result warifu.Result, err error) {
	if len(e.Digests) == 0 { // an observed call without a key or a fingerprint
		return b.next.Do(ctx, e, handler, opts...)
	}
	known, all := e.Digests[0], warifu.Digest{Scheme: schemeAll, Value: exchangeOf(ctx).digestOfAll[:]}
	if b.Observing() {
		onlyKnown, onlyAll := e, e
		onlyKnown.Digests, onlyAll.Digests = []warifu.Digest{known}, []warifu.Digest{all}
		opts = append(slices.Clip(opts), observe.Alternatives(onlyKnown, onlyAll))
	}
	ran := false
	for _, e.Digests = range [][]warifu.Digest{{known, all}, {known}, {all}} {
		result, err = b.next.Do(ctx, e, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
			ran = true
			return handler(ctx, g)
		}, opts...)
		if ran || !errors.Is(err, warifu.ErrMismatch) {
			break
		}
	}
	return result, err
}

// Observing tells idemhttp whether the backend is in observe mode.
func (b backend) Observing() bool { return observe.On(b.next) }

// Policy tells idemhttp the consumer's retention.
func (b backend) Policy(ctx context.Context, consumer string) (warifu.Policy, error) {
	if source, ok := b.next.(interface {
		Policy(ctx context.Context, consumer string) (warifu.Policy, error)
	}); ok {
		return source.Policy(ctx, consumer)
	}
	return warifu.Policy{}, errors.ErrUnsupported
}
