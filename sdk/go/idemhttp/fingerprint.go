package idemhttp

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
)

// Names of the built-in schemes for hashing a request. They are stored with each digest, so change
// a name's version whenever the hashed content changes.
const (
	schemeRaw    = "http-raw-sha256/v1"
	schemeForm   = "http-form-sha256/v1"
	schemeProto  = "http-proto-sha256/v1"
	schemeIDOnly = "http-id-only/v1"
)

// Fingerprint distinguishes a retry from a different request that reuses the key. It
// covers the method, the path, and the bytes that Content returns.
type Fingerprint struct {
	// Scheme is the fingerprint's name and version, in 1-64 characters. Change it whenever
	// Content changes. Retries of earlier requests are then rejected, unless the consumer's
	// policy sets accept_no_common_scheme.
	Scheme string
	// Content returns the bytes that must be identical in every retry. If it returns an
	// error, the response is 400 and includes the error's text.
	Content func(r *http.Request, body []byte) ([]byte, error)
}

// RawContent compares the query and the body byte for byte, even for forms and Protobuf.
func RawContent() Fingerprint {
	return Fingerprint{Scheme: schemeRaw, Content: func(r *http.Request, body []byte) ([]byte, error) {
		return []byte(digest.Key(r.URL.RawQuery, string(body))), nil
	}}
}

// IDOnly matches any content, for senders that change the body between attempts. It is
// a constant digest, so it also satisfies a policy that requires one. It does not compare the query
// either.
func IDOnly() Fingerprint {
	return Fingerprint{Scheme: schemeIDOnly, Content: func(*http.Request, []byte) ([]byte, error) { return nil, nil }}
}

// JSONContent compares the query and the canonical form of a JSON body, so member order and
// whitespace do not matter. It compares only the fields selected by the given scheme. Invalid or
// ambiguous JSON is rejected, and an empty body matches only an empty body. Integers of any size
// are compared exactly, and a leading byte order mark is ignored. Decimals are compared as doubles.
func JSONContent(scheme *digest.Scheme) Fingerprint {
	if scheme == nil {
		return Fingerprint{}
	}
	return Fingerprint{Scheme: "http-" + scheme.String(), Content: func(r *http.Request, body []byte) ([]byte, error) {
		if len(body) == 0 {
			return []byte(digest.Key(r.URL.RawQuery)), nil
		}
		canonical, err := scheme.CanonicalLossless(jsonptr.TrimBOM(body))
		if err != nil {
			return nil, fmt.Errorf("invalid body: %w", err)
		}
		return []byte(digest.Key(r.URL.RawQuery, string(canonical))), nil
	}}
}

// EventID returns the event ID under which a request is stored. Use it to look up or forget the
// event for an idempotency key that a client reports. The ID is a hash, so the principal (the
// caller's account) is not stored. With [Config.Scope] the ID differs; take it from the response's
// Idempotency-Event-Id header.
//
// Pass an empty method and path in [Config.Stripe] mode and for a webhook [Receiver]. Stripe mode
// and a Receiver can produce the same event ID, so give them separate consumers.
func EventID(principal, method, path, key string) string {
	return hashEventID(principal, method, path, key)
}

func hashEventID(parts ...string) string {
	sum := sha256.Sum256([]byte(digest.Key(parts...)))
	return "http/v1/" + hex.EncodeToString(sum[:])
}

func requestDigest(scheme, method, path string, content []byte) warifu.Digest {
	h := sha256.New()
	h.Write([]byte(digest.Key(method, path)))
	h.Write(content)
	return warifu.Digest{Scheme: scheme, Value: h.Sum(nil)}
}

// doRelaxed calls Backend.Do for an event with up to two digests. The first is byte-exact. A stored
// record may have only that one, and a webhook needs it to notice a changed body. The second is
// relaxed: it ignores differences such as the order of form fields.
//
// A retry with reordered fields should be accepted, but the backend reports a mismatch if either
// digest differs. After a mismatch, doRelaxed therefore claims again with only the relaxed digest,
// and sets *relaxed.
func doRelaxed(ctx context.Context, b Backend, e warifu.Event, relaxed *bool, handler warifu.Handler, opts []warifu.ClaimOption) (warifu.Result, error) {
	ran := false
	result, err := b.Do(ctx, e, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		ran = true
		return handler(ctx, g)
	}, opts...)
	if ran || len(e.Digests) < 2 || !errors.Is(err, warifu.ErrMismatch) {
		return result, err
	}
	e.Digests, *relaxed = e.Digests[1:], true
	return b.Do(ctx, e, handler, opts...)
}
