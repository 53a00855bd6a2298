package idemhttp

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/observe"
	"github.com/warifu/warifu/sdk/go/shared/rpcwire"
)

// With an observing backend, the middleware refuses no request for lack of a key, a caller or a
// fingerprint. It still refuses a body that did not arrive, and a webhook that it cannot authenticate.

// serveObserved handles a request that is not a webhook.
func (x *exchange) serveObserved() {
	p, err := &rpcUnsupported, error(nil)
	if !rpcwire.ProtocolOf(x.r.Header).Framed() {
		p, err = recovered(x.identify)
	} else if x.m.cfg.Optional {
		if key, _, _ := x.key(); key == "" {
			p = nil
		}
	}
	switch {
	case errors.Is(err, errBodyBroken):
		x.writeProblem(p, err, 0)
	case p != nil:
		x.passUnusable(p, err)
	case x.event.ID == "" || x.alreadyClaimed(x.event.ID):
		x.serveNext(x.w, x.request(x.r.Context()))
	default:
		x.serve()
	}
}

// observeHints names the relaxed form that doRelaxed would claim.
func (x *exchange) observeHints() []warifu.ClaimOption {
	hints := []warifu.ClaimOption{observe.Unusable(x.unusable)}
	if relaxed := x.event; len(relaxed.Digests) > 1 {
		relaxed.Digests = relaxed.Digests[1:]
		hints = append(hints, observe.Alternatives(relaxed))
	}
	return hints
}

// passUnusable counts a request that has no event, and passes it to the handler.
func (x *exchange) passUnusable(p *problem, cause error) {
	observe.CountUnusable(x.r.Context(), x.m.cfg.Backend, x.m.cfg.Consumer, p.because(cause))
	x.serveNext(x.w, x.request(x.r.Context()))
}

func (p *problem) because(cause error) error {
	return fmt.Errorf("%s: %w", p.slug, cmp.Or(cause, errors.New(p.title)))
}

// recovered turns a panic in a configured function into a problem.
func recovered(identify func() (*problem, error)) (p *problem, err error) {
	defer func() {
		if v := recover(); v != nil {
			p, err = &internal, fmt.Errorf("panic: %v", v)
		}
	}()
	return identify()
}

// readBody reads the request's body. In observe mode, it leaves an oversized one readable for the handler.
func (x *exchange) readBody() ([]byte, *problem, error) {
	limit := x.m.cfg.RequestBytesMax
	if !x.m.observing || x.r.Body == nil || x.r.ContentLength >= 0 {
		return readBody(x.w, x.r, limit)
	}
	start, err := io.ReadAll(io.LimitReader(x.r.Body, min(limit, sizeMax)+1))
	switch {
	case errors.Is(err, http.ErrBodyReadAfterClose):
		return nil, &internal, errBodyRead
	case err != nil:
		return nil, &bodyInvalid, errBodyBroken
	case int64(len(start)) <= limit:
		return start, nil, nil
	}
	x.r = x.r.WithContext(x.r.Context())
	x.r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), x.r.Body), x.r.Body}
	return nil, &bodyTooLarge, fmt.Errorf("the limit is %d bytes", limit)
}
