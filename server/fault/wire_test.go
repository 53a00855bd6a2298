package fault

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// details unpacks the details of a wire error.
func details(t *testing.T, err *connect.Error) (infos []*warifuv1.ErrorInfo, delays []*errdetails.RetryInfo) {
	t.Helper()
	for _, d := range err.Details() {
		m, unpackErr := connectproto.UnmarshalErrorDetail(d)
		if unpackErr != nil {
			t.Fatal(unpackErr)
		}
		switch m := m.(type) {
		case *warifuv1.ErrorInfo:
			infos = append(infos, m)
		case *errdetails.RetryInfo:
			delays = append(delays, m)
		default:
			t.Errorf("unexpected detail of type %s", d.Type)
		}
	}
	return infos, delays
}

// A retryable reason has its delay in both ErrorInfo and RetryInfo. The error of a
// batch item has the same ErrorInfo.
func TestWireErrorHasErrorInfoAndRetryDelayForEveryReason(t *testing.T) {
	t.Parallel()
	for number, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(number)
		f := &Fault{Reason: reason, Message: "text", Field: "lease", Limit: "1 s-24 h", cause: errDisk}
		want := &warifuv1.ErrorInfo{
			Reason: reason, Field: "lease", Limit: "1 s-24 h", RequestId: "r-1", NotApplied: !contracts[reason].mayApply,
		}
		if after := contracts[reason].retryAfter; after > 0 {
			want.RetryAfter = durationpb.New(after)
		}
		err := f.Wire("r-1")
		if err.Code() != contracts[reason].code || err.Message() != "text" || err.IsRemote() || !errors.Is(err, f) {
			t.Errorf("%s: wire error = %v, want a local error with the reason's code and message that wraps the fault", name, err)
		}
		infos, delays := details(t, err)
		if len(infos) != 1 || !proto.Equal(infos[0], want) {
			t.Errorf("%s: ErrorInfo %v, want %v", name, infos, want)
		}
		if got := delaysOf(delays); len(got) > 1 || (len(got) == 1) != (want.RetryAfter != nil) || (len(got) == 1 && got[0] != contracts[reason].retryAfter) {
			t.Errorf("%s: RetryInfo %v, want %v", name, got, contracts[reason].retryAfter)
		}
		item := &warifuv1.ItemError{Code: contracts[reason].code.String(), Message: "text", Info: want}
		if got := f.Item("r-1"); !proto.Equal(got, item) {
			t.Errorf("%s: item %v, want %v", name, got, item)
		}
	}
}

func delaysOf(infos []*errdetails.RetryInfo) (out []time.Duration) {
	for _, i := range infos {
		out = append(out, i.GetRetryDelay().AsDuration())
	}
	return out
}

func TestWireOmitsADetailThatCannotBeEncoded(t *testing.T) {
	t.Parallel()
	f := &Fault{Reason: warifuv1.Reason_REASON_STORE_FULL, Message: "full", Field: "not UTF-8: \xff"}
	err := f.Wire("r-1")
	infos, delays := details(t, err)
	if err.Code() != connect.CodeResourceExhausted || err.Message() != "full" || len(infos) != 0 || len(delays) != 1 {
		t.Errorf("wire error = %v with ErrorInfo %v and RetryInfo %v, want the code, the message and only RetryInfo", err, infos, delays)
	}
	if Of(err) != f {
		t.Errorf("Of(wire error) = %v, want the original fault", Of(err))
	}
}

// secret is in every cause below and must never be sent.
const secret = "hunter4711"

func TestCauseIsNeverSentInAnyProtocol(t *testing.T) {
	t.Parallel()
	cause := errors.New("open /var/lib/" + secret)
	faults := map[string]*Fault{
		"a fault":          New(warifuv1.Reason_REASON_STORE_UNAVAILABLE, "ask again").WithCause(cause),
		"a field":          Invalid("lease", "1 s-24 h").WithCause(cause).Within("items[1]"),
		"a bug":            Of(cause),
		"a panic's error":  Internal(cause),
		"a peer's refusal": Of(connect.NewError(connect.CodeInvalidArgument, secret).WithRemote()),
		"a store's error":  Of(connect.NewError(connect.CodeDataLoss, secret)),
		"a read limit":     Of(connect.NewError(connect.CodeResourceExhausted, secret)),
		"a read deadline":  Of(connect.NewError(connect.CodeDeadlineExceeded, secret)),
		"a nested fault":   New(warifuv1.Reason_REASON_OUTCOME_UNKNOWN, "resend").WithCause(Internal(cause)),
	}
	for name, f := range faults {
		if !strings.Contains(f.Error(), secret) {
			t.Errorf("%s: Error() = %v, want it to include the cause for the log", name, f)
		}
		item, err := proto.Marshal(f.Item("r-1"))
		if err != nil || !bytes.Contains(item, []byte(f.Message)) || bytes.Contains(item, []byte(secret)) {
			t.Errorf("%s: item = %q, %v, want the message without the cause", name, item, err)
		}
		for _, contentType := range []string{"application/json", "application/proto", "application/grpc", "application/grpc-web+proto"} {
			sent := responseBytes(t, contentType, f.Wire("r-1"))
			if !bytes.Contains(sent, []byte(f.Message)) || !bytes.Contains(sent, []byte("r-1")) {
				t.Errorf("%s: %s response lacks the message or request ID: %q", name, contentType, sent)
			}
			if bytes.Contains(sent, []byte(secret)) {
				t.Errorf("%s: %s response leaks the cause: %q", name, contentType, sent)
			}
		}
	}
}

// responseBytes returns the body, headers and trailers that a protocol sends for
// err. It appends the decoded form of each encoded value.
func responseBytes(t *testing.T, contentType string, err error) []byte {
	t.Helper()
	request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", http.NoBody)
	request.Header.Set("Content-Type", contentType)
	w := httptest.NewRecorder()
	if writeErr := connecthttp.NewErrorWriter().Write(w, request, err); writeErr != nil {
		t.Fatal(writeErr)
	}
	reply := w.Result()
	defer reply.Body.Close() //nolint:errcheck // it is in memory
	sent := bytes.Clone(w.Body.Bytes())
	for _, headers := range []http.Header{reply.Header, reply.Trailer} {
		for _, values := range headers {
			for _, v := range values {
				sent = append(append(sent, '\n'), withDecodings(v)...)
			}
		}
	}
	for _, line := range bytes.FieldsFunc(w.Body.Bytes(), func(r rune) bool { return r == '\r' || r == '\n' }) {
		if _, value, ok := bytes.Cut(line, []byte(": ")); ok { // gRPC-Web sends its trailers in the body
			sent = append(append(sent, '\n'), withDecodings(string(value))...)
		}
	}
	var inJSON struct{ Details []struct{ Value string } }
	if json.Unmarshal(w.Body.Bytes(), &inJSON) == nil {
		for _, d := range inJSON.Details {
			sent = append(append(sent, '\n'), withDecodings(d.Value)...)
		}
	}
	return sent
}

// withDecodings returns value followed by its percent-decoded and base64-decoded forms.
func withDecodings(value string) []byte {
	out := []byte(value)
	if text, err := url.PathUnescape(value); err == nil {
		out = append(append(out, '\n'), text...)
	}
	if raw, err := base64.RawStdEncoding.DecodeString(value); err == nil {
		out = append(append(out, '\n'), raw...)
	}
	return out
}
