package idemhttp

import (
	"errors"
	"fmt"
	"io"
	"net/http"

	warifu "github.com/warifu/warifu/sdk/go"
)

// identify extracts the request's principal (the calling account) and idempotency key, and sets
// x.event. It leaves x.event empty if the request should go to the handler without a claim. Checks
// that need no body come first, so that a rejected or keyless request is not read into memory.
func (x *exchange) identify() (*problem, error) {
	inBody := x.m.cfg.Key.needsBody
	var key, principal string
	var p *problem
	var err error
	if !inBody {
		if key, p, err = x.key(); p != nil || key == "" {
			return p, err
		}
	}
	deferPrincipal := inBody && x.m.cfg.Optional // a request without a key needs no principal
	if !deferPrincipal {
		if principal, p, err = x.principal(); p != nil {
			return p, err
		}
	}
	if x.body, p, err = x.readBody(); p != nil {
		if errors.Is(err, errBodyRead) && x.alreadyClaimed(x.eventID(principal, key, x.m.cfg.Scope, x.m.cfg.TrailingSlash)) {
			return nil, nil // the middleware is mounted twice, and the outer one has already claimed this request
		}
		if !x.m.observing {
			x.logFailure(p, err)
		}
		return p, err
	}
	if inBody {
		if key, p, err = x.key(); p != nil || key == "" {
			return p, err
		}
	}
	if deferPrincipal {
		if principal, p, err = x.principal(); p != nil {
			return p, err
		}
	}
	return x.buildEvent(principal, key)
}

// key extracts the idempotency key. It returns "" and no problem if an optional key is missing.
func (x *exchange) key() (string, *problem, error) {
	key, err := x.m.cfg.Key.extract(x.r, x.body)
	switch {
	case err == nil:
		return key, nil, nil
	case x.m.cfg.Optional && errors.Is(err, ErrNoKey):
		return "", nil, nil
	case x.m.cfg.Webhook != nil && x.m.cfg.Webhook.optional && lacksID(x.r, x.body, err):
		return "", nil, nil
	}
	return "", keyProblem(err), err
}

func (x *exchange) eventID(principal, key string, scope Scope, slash TrailingSlash) string {
	method, path := x.r.Method, slash.apply(x.m.cfg.Path(x.r))
	if x.m.cfg.Stripe {
		method, path = "", ""
	}
	return hashEventID(append([]string{principal, method, path, key}, scope.parts(x.r)...)...)
}

// buildEvent sets x.event, and x.previous if Config.Previous identifies the caller.
func (x *exchange) buildEvent(principal, key string) (*problem, error) {
	c := &x.m.cfg
	content, p, err := x.content()
	if p != nil && !x.m.observing {
		return p, err
	}
	x.event = warifu.Event{Consumer: c.Consumer, ID: x.eventID(principal, key, c.Scope, c.TrailingSlash)}
	if p != nil {
		x.unusable = p.because(err)
	} else {
		x.event.Digests = x.digests(content, c.TrailingSlash)
	}
	x.currentID = x.event.ID
	if c.Time != nil {
		x.event.Time = c.Time(x.r, key)
	}
	reference := key
	if c.OmitKey || c.Key.secret {
		reference = ""
	}
	describe(&x.event, x.r, c.Route, reference)
	if c.Previous == nil || x.m.observing { // a record under either ID deduplicates after the switch
		return nil, nil
	}
	switch principal, err := c.Previous.principal(x.r, principal); {
	case err != nil:
		x.logFailure(&unavailable, err)
		return &unavailable, nil
	case principal != "":
		x.previous = x.event
		x.previous.ID = x.eventID(principal, key, c.Previous.Scope, c.Previous.TrailingSlash)
		x.previous.Digests = x.digests(content, c.Previous.TrailingSlash)
	}
	return nil, nil
}

func (x *exchange) content() ([]byte, *problem, error) {
	content, err := x.m.cfg.Fingerprint.Content(x.r, x.body)
	if err != nil {
		return nil, &bodyInvalid, err
	}
	if x.m.defaultFingerprint {
		if x.proto, err = x.protoContent(); err != nil {
			return nil, &rpcUnsupported, err
		}
	}
	return content, nil, nil
}

func (x *exchange) digests(content []byte, slash TrailingSlash) []warifu.Digest {
	path := slash.apply(x.m.cfg.Path(x.r))
	digests := []warifu.Digest{requestDigest(x.m.cfg.Fingerprint.Scheme, x.r.Method, path, content)}
	if x.proto != nil {
		return append(digests, requestDigest(schemeProto, x.r.Method, path, x.proto))
	}
	if x.m.defaultFingerprint {
		if form, ok := canonicalForm(x.r, x.body); ok {
			digests = append(digests, requestDigest(schemeForm, x.r.Method, path, form))
		}
	}
	return digests
}

func keyProblem(err error) *problem {
	if errors.Is(err, ErrNoKey) {
		return &keyMissing
	}
	return &keyInvalid
}

// errBodyBroken means that the body was truncated or its transfer encoding was invalid.
var errBodyBroken = errors.New("the body is incomplete")

// errBodyRead rejects a request whose body was already consumed. All such bodies look empty, so a
// key that is reused with different content would go undetected.
var errBodyRead = errors.New("idemhttp: an earlier middleware consumed the request body; mount idemhttp before it, or have it restore r.Body")

func readBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, *problem, error) {
	return readBodyWith(w, r, limit, io.ReadAll)
}

func readBodyWith(w http.ResponseWriter, r *http.Request, limit int64, readAll func(io.Reader) ([]byte, error)) ([]byte, *problem, error) {
	if r.Body == nil { // never from net/http, but possible with framework adapters
		return []byte{}, nil, nil
	}
	if r.ContentLength > limit {
		return nil, &bodyTooLarge, fmt.Errorf("the limit is %d bytes", limit)
	}
	body, err := readAll(http.MaxBytesReader(w, r.Body, limit))
	var tooLarge *http.MaxBytesError
	switch {
	case errors.As(err, &tooLarge):
		if r.ProtoMajor == 1 {
			// Close the connection, or net/http would read the rest of the body before it responds.
			// MaxBytesReader does that itself, but not if other middleware has wrapped w.
			w.Header().Set("Connection", "close")
		}
		return nil, &bodyTooLarge, fmt.Errorf("the limit is %d bytes", limit)
	case errors.Is(err, errNoMemory):
		return nil, &unavailable, err
	case errors.Is(err, http.ErrBodyReadAfterClose):
		return nil, &internal, errBodyRead
	case err != nil: // err has connection details that the client does not need
		return nil, &bodyInvalid, errBodyBroken
	case r.ContentLength >= 0 && int64(len(body)) != r.ContentLength:
		return nil, &internal, errBodyRead
	}
	return body, nil, nil
}
