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

// Scheme names are stored. Change a name's version when the content it covers changes.
const (
	schemeRaw    = "http-raw-sha256/v1"
	schemeForm   = "http-form-sha256/v1"
	schemeIDOnly = "http-id-only/v1"
)

// Fingerprint tells a request that comes again from another one that reuses its
// key. It covers the method, the path, and what Content makes of the rest.
type Fingerprint struct {
	// Scheme names the fingerprint, version included; 1-64 characters. Change it
	// whenever Content changes: keys that were used before are then refused
	// unless the consumer accepts digests without a common scheme.
	Scheme string
	// Content returns the bytes that must be the same in every try. Its error
	// refuses the request with 400 and is told to the client.
	Content func(r *http.Request, body []byte) ([]byte, error)
}

// RawContent compares the query and the body byte for byte, even for forms.
func RawContent() Fingerprint {
	return Fingerprint{Scheme: schemeRaw, Content: func(r *http.Request, body []byte) ([]byte, error) {
		return []byte(digest.Key(r.URL.RawQuery, string(body))), nil
	}}
}

// IDOnly matches any content, for senders that change the body between attempts. It is
// a constant digest, so it also satisfies a policy that requires one.
func IDOnly() Fingerprint {
	return Fingerprint{Scheme: schemeIDOnly, Content: func(*http.Request, []byte) ([]byte, error) { return nil, nil }}
}

// JSONContent compares JSON bodies by their canonical form, so that the order of
// members and the space between them do not matter, and by the fields that scheme
// selects, where tries differ in others. A body that is not JSON, or ambiguous, is
// refused; an empty one is only like an empty one. Integers of any size are compared
// exactly, and a leading byte order mark is ignored.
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
			return nil, fmt.Errorf("the body: %w", err)
		}
		return []byte(digest.Key(r.URL.RawQuery, string(canonical))), nil
	}}
}

// EventID is the ID under which the store knows a request: look an event up, or
// forget it, by the key that a client reports. Method and path are empty in
// [Config.Stripe] mode and for a [Receiver], which had better share no consumer. It
// is a digest, so that neither keys nor names of accounts are stored, and whatever is
// put in stays apart.
func EventID(principal, method, path, key string) string {
	sum := sha256.Sum256([]byte(digest.Key(principal, method, path, key)))
	return "http/v1/" + hex.EncodeToString(sum[:])
}

// requestDigest is the fingerprint of one request.
func requestDigest(scheme, method, path string, content []byte) warifu.Digest {
	h := sha256.New()
	h.Write([]byte(digest.Key(method, path)))
	h.Write(content)
	return warifu.Digest{Scheme: scheme, Value: h.Sum(nil)}
}

// doRelaxed calls Backend.Do for an event whose digests are the raw one and, optionally,
// a relaxed one. Records keep the raw digest because earlier releases know no other. A
// difference in any shared scheme is a mismatch, so after one doRelaxed claims again
// with the relaxed digest alone. It sets *relaxed before it does.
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
