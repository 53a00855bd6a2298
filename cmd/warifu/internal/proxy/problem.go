package proxy

import (
	"fmt"
	"net/http"

	"github.com/warifu/warifu/sdk/go/shared/rpcwire"
)

const problemBase = "https://github.com/warifu/warifu/blob/main/sdk/go/idemhttp/PROBLEMS.md#"

// problem is an error response (RFC 9457) for a failure of the proxy or of the service behind it.
// Errors about idempotency keys come from package idemhttp instead.
type problem struct {
	slug      string
	status    int
	title     string
	retryable bool
}

var (
	overloaded  = problem{"proxy-overloaded", http.StatusServiceUnavailable, "The proxy has too many requests in flight.", true}
	unreachable = problem{"upstream-unreachable", http.StatusBadGateway, "The request was not sent, because the service is unreachable.", true}
	failed      = problem{"upstream-failed", http.StatusBadGateway, "The service did not respond.", false}
)

func (p *problem) write(w http.ResponseWriter) {
	if p.retryable {
		w.Header().Set("Retry-After", "1")
		w.Header().Set("Access-Control-Expose-Headers", "Retry-After")
	}
	w.Header().Set("Content-Type", "application/problem+json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(p.status)
	_, _ = fmt.Fprintf(w, `{"type":%q,"title":%q,"status":%d}`, problemBase+p.slug, p.title, p.status)
}

// refuseHTTP2 answers in a form that gRPC and Connect clients can show.
func refuseHTTP2(w http.ResponseWriter, r *http.Request) {
	switch protocol := rpcwire.ProtocolOf(r.Header); {
	case protocol.Framed():
		rpcwire.Refuse(w, r, fmt.Sprintf("rpc-unsupported: warifu proxy does not forward %s over HTTP/2; use Warifu's RPC interceptors", protocol))
	case protocol == rpcwire.ConnectUnary:
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotImplemented)
		_, _ = fmt.Fprint(w, `{"code":"unimplemented","message":"rpc-unsupported: warifu proxy forwards Connect calls only over HTTP/1.1"}`)
	default:
		http.Error(w, "warifu proxy serves only HTTP/1.1", http.StatusHTTPVersionNotSupported)
	}
}
