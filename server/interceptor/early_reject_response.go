package interceptor

import (
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/warifu/warifu/server/fault"
)

// isUnaryConnect reports whether r uses the unary Connect protocol, whose errors are JSON.
func isUnaryConnect(r *http.Request) bool {
	kind := r.Header.Get("Content-Type")
	return r.Method == http.MethodGet || r.Method == http.MethodPost &&
		strings.HasPrefix(kind, "application/") &&
		!strings.HasPrefix(kind, "application/grpc") && !strings.HasPrefix(kind, "application/connect+")
}

// writeConnectError writes a quota error in Connect's format. It omits the "debug" fields, which
// clients must not rely on and which account for most of the cost of encoding and decoding.
func writeConnectError(w http.ResponseWriter, f *fault.Fault, requestID string) {
	b := make([]byte, 0, 512)
	b = append(b, `{"code":"`...)
	b = append(b, f.Code().String()...)
	b = append(b, `","message":`...)
	b = strconv.AppendQuote(b, f.Message) // valid JSON, because quota messages are plain ASCII
	b = append(b, `,"details":[`...)
	b = appendDetail(b, "warifu.v1.ErrorInfo", f.Info(requestID))
	b = append(b, ',')
	b = appendDetail(b, "google.rpc.RetryInfo", &errdetails.RetryInfo{RetryDelay: durationpb.New(f.RetryAfter())})
	b = append(b, `]}`...)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusTooManyRequests)
	_, _ = w.Write(b) //nolint:gosec // G705: the only client input is a validated request ID
}

func appendDetail(b []byte, kind string, m proto.Message) []byte {
	b = append(b, `{"type":"`...)
	b = append(b, kind...)
	b = append(b, `","value":"`...)
	value, _ := proto.Marshal(m) // cannot fail for these messages
	b = base64.RawStdEncoding.AppendEncode(b, value)
	return append(b, `"}`...)
}
