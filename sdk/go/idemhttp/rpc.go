package idemhttp

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/rpcwire"
)

// This file holds the rules for RPCs that reach the middleware. Unary Connect calls follow HTTP's
// conventions, so they are deduplicated. The other protocols report errors under status 200 and can
// stream, so they are refused.

// statusClientClosed is the Connect protocol's status for a cancelled call.
const statusClientClosed = 499

// refusesRPC refuses a call in a framed protocol, unless it evidently has no key and needs none. It
// does not read the body, which may be a stream that ends only after the response.
func (x *exchange) refusesRPC() bool {
	protocol := rpcwire.ProtocolOf(x.r.Header)
	if !protocol.Framed() {
		return false
	}
	if !x.m.cfg.Key.needsBody {
		if key, p, _ := x.key(); key == "" && p == nil {
			return false
		}
	}
	x.addCORS()
	rpcwire.Refuse(x.w, x.r, fmt.Sprintf("%s: HTTP middleware cannot deduplicate %s calls; use Warifu's RPC interceptors", rpcUnsupported.slug, protocol))
	return true
}

// connectStatus returns the status that decides the key's fate. A Connect handler that was
// cancelled or timed out may have had an effect, although it responds with 499, or 408 in older
// libraries.
func (c *Config) connectStatus(r *http.Request, status int) int {
	interrupted := status == statusClientClosed || status == http.StatusRequestTimeout
	if interrupted && rpcwire.ProtocolOf(r.Header) == rpcwire.ConnectUnary &&
		!slices.Contains(c.FinalStatuses, status) && !slices.Contains(c.RetryStatuses, status) {
		return http.StatusGatewayTimeout
	}
	return status
}

// lacksMessage reports whether p is a successful Connect response without its body. The client
// could take it for an empty message.
func (p *replay) lacksMessage(r *http.Request) bool {
	return p.status == http.StatusOK && p.omitted != warifu.NotOmitted && rpcwire.ProtocolOf(r.Header) == rpcwire.ConnectUnary
}

var errProtoEncoding = errors.New("a binary Connect request must be uncompressed, or valid gzip or deflate within the size limit")

// protoContent returns what the relaxed digest of a binary Protobuf request covers, or nil for
// other requests.
func (x *exchange) protoContent() ([]byte, error) {
	mediaType := rpcwire.MediaType(x.r.Header)
	if !slices.Contains([]string{"application/proto", "application/protobuf", "application/x-protobuf"}, mediaType) {
		return nil, nil
	}
	body, ok := decompress(x.r.Header, x.body, x.m.cfg.RequestBytesMax)
	switch {
	case ok:
		return canonicalProto(x.r.URL.RawQuery, body), nil
	case mediaType == "application/proto":
		return nil, errProtoEncoding
	}
	return nil, nil
}
