package idemrpc

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/warifu/warifu/sdk/go/shared/rpcwire"
)

// Domain is the domain of the google.rpc.ErrorInfo in the middleware's own errors. The reason is a
// problem type of idemhttp in upper case, such as KEY_REUSED.
const Domain = "warifu"

// problem translates one of idemhttp's error responses.
func (m *Middleware) problem(w *recorder) *status.Status {
	var p struct{ Type, Title, Detail string }
	_ = json.Unmarshal(w.body, &p) // idemhttp wrote it
	_, slug, _ := strings.Cut(p.Type, "#")
	if slug == "key-missing" && m.cfg.KeyField != "" {
		p.Detail += ", and so is the field " + m.cfg.KeyField
	}
	s := newStatus(w.status, slug, strings.TrimSpace(p.Title+" "+p.Detail), w.header.Get(headerEventID))
	if seconds, err := strconv.Atoi(w.header.Get("Retry-After")); err == nil {
		addDetail(s, &errdetails.RetryInfo{RetryDelay: durationpb.New(time.Duration(seconds) * time.Second)})
	}
	return s
}

func unsupported(text string) *status.Status {
	return newStatus(http.StatusUnsupportedMediaType, "rpc-unsupported", text, "")
}

func responseGone(eventID string) *status.Status {
	return newStatus(http.StatusGone, "response-gone", "The request was processed, but its response is not stored.", eventID)
}

func newStatus(httpStatus int, slug, text, eventID string) *status.Status {
	s := &status.Status{Code: rpcwire.CodeFor(httpStatus).Number, Message: slug + ": " + text}
	info := &errdetails.ErrorInfo{Domain: Domain, Reason: strings.ToUpper(strings.ReplaceAll(slug, "-", "_"))}
	if eventID != "" {
		info.Metadata = map[string]string{"event_id": eventID}
	}
	addDetail(s, info)
	return s
}

func addDetail(s *status.Status, detail proto.Message) {
	if packed, err := anypb.New(detail); err == nil { // it fails only for invalid UTF-8
		s.Details = append(s.Details, packed)
	}
}
