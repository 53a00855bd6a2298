package idemrpc

import (
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// A reply is stored as an HTTP response, whose body is the message or a google.rpc.Status in binary
// Protobuf. The code is a header, so that it survives if the body is omitted.
const (
	headerCode    = "Warifu-Code"
	headerOmitted = "Warifu-Omitted" // set if the body was too large or could not be encoded
	trailerPrefix = "Trailer-"
	typeProto     = "application/proto"
	typeParameter = "message" // the message's name, for methods without a descriptor

	headerEventID = "Idempotency-Event-Id"
)

// infoHeaders are the headers of idemhttp that RPC clients get.
var infoHeaders = []string{idem.HeaderReplayed, headerEventID, "Idempotency-Expires"}

// reservedPrefixes start the headers that belong to a protocol, to idemhttp or to the stored form.
var reservedPrefixes = []string{
	"Content-Type", "Content-Length", "Content-Encoding", "Grpc-", "Connect-", "Access-Control-", "Idempotency-", "Idempotent-",
	headerCode, headerOmitted,
}

func isReserved(name string) bool {
	return slices.ContainsFunc(reservedPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func (m *Middleware) writeReply(w http.ResponseWriter, reply *rpc.Reply) {
	h := w.Header()
	for prefix, metadata := range map[string]http.Header{"": reply.Header, trailerPrefix: reply.Trailer} {
		for name, values := range metadata {
			if name = http.CanonicalHeaderKey(name); !isReserved(name) {
				h[prefix+name] = values
			}
		}
	}
	message, httpStatus := rpc.AsProto(reply.Message), http.StatusOK
	if s := reply.Status; s != nil {
		message = &status.Status{Code: s.GetCode(), Message: strings.ToValidUTF8(s.GetMessage(), "\uFFFD"), Details: s.GetDetails()}
		httpStatus = m.cfg.httpStatus(code.Code(s.GetCode()))
	}
	h.Set(headerCode, strconv.Itoa(int(reply.Status.GetCode())))
	body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(message)
	// idemhttp would stream a large body, and could then neither retry a transaction nor report a failure.
	if message == nil || err != nil || len(body) > m.cfg.ResponseBytesMax {
		h.Set(headerOmitted, "true")
		body = nil
	} else {
		h.Set("Content-Type", typeProto+"; "+typeParameter+"="+string(proto.MessageName(message)))
	}
	w.WriteHeader(httpStatus)
	_, _ = w.Write(body) // idemhttp buffers it
}

// recorder is the ResponseWriter that idemhttp responds to.
type recorder struct {
	header http.Header
	status int
	body   []byte
}

func (w *recorder) Header() http.Header    { return w.header }
func (w *recorder) WriteHeader(status int) { w.status = status }

func (w *recorder) Write(p []byte) (int, error) {
	w.body = append(w.body, p...)
	return len(p), nil
}

// outcome translates idemhttp's response, which is the handler's own, a replay or a problem.
func (m *Middleware) outcome(w *recorder, method rpc.Method) rpc.Outcome {
	o := rpc.Outcome{Info: http.Header{}}
	for _, name := range infoHeaders {
		if values := w.header[name]; len(values) > 0 {
			o.Info[name] = values
		}
	}
	switch {
	case w.header.Get(idem.HeaderReplayed) != "":
		o.Reply = w.replay(method)
	case w.header.Get(headerCode) == "":
		o.Reply = &rpc.Reply{Status: m.problem(w)}
		if after := w.header["Retry-After"]; after != nil {
			o.Info["Retry-After"] = after
		}
	}
	return o
}

func (w *recorder) replay(method rpc.Method) *rpc.Reply {
	reply := &rpc.Reply{Header: http.Header{}, Trailer: http.Header{}}
	omitted := w.header.Get(headerOmitted) != "" || w.header.Get("Idempotent-Body-Omitted") != ""
	failure, _ := strconv.ParseInt(w.header.Get(headerCode), 10, 32) // 0 if an operator stored the result
	if failure != 0 {
		if reply.Status = new(status.Status); omitted || proto.Unmarshal(w.body, reply.Status) != nil {
			reply.Status = &status.Status{Code: int32(failure), Message: "The call failed earlier, and the text of its error is not stored."}
		}
	} else if reply.Message = w.message(method); reply.Message == nil || omitted || w.status != http.StatusOK {
		return &rpc.Reply{Status: responseGone(w.header.Get(headerEventID))}
	}
	for name, values := range w.header {
		if trailer, ok := strings.CutPrefix(name, trailerPrefix); ok {
			reply.Trailer[trailer] = values
		} else if !isReserved(name) {
			reply.Header[name] = values
		}
	}
	return reply
}

// message decodes a stored response, or returns nil. An operator can store it as JSON.
func (w *recorder) message(method rpc.Method) any {
	mediaType, parameters, _ := mime.ParseMediaType(w.header.Get("Content-Type"))
	output, _ := rpc.Find(parameters[typeParameter]).(protoreflect.MessageDescriptor)
	if method.Descriptor != nil { // the message may have been renamed
		output = method.Descriptor.Output()
	}
	if output == nil {
		return nil
	}
	message := rpc.NewMessage(output)
	var err error
	switch {
	case mediaType == typeProto:
		err = proto.UnmarshalOptions{AllowPartial: true}.Unmarshal(w.body, message)
	case output.Fields().Len() > 0:
		err = protojson.Unmarshal(w.body, message)
	}
	if err != nil {
		return nil
	}
	return protoadapt.MessageV1Of(message) // unwraps a message of the legacy API
}
