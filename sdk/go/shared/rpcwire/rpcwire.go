// Package rpcwire recognizes gRPC, gRPC-Web and Connect requests, and writes errors that their
// clients can read.
package rpcwire

import (
	"encoding/binary"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// Protocol is the name of an RPC protocol, or "" for plain HTTP.
type Protocol string

// The protocols that [ProtocolOf] recognizes.
const (
	GRPC          Protocol = "gRPC"
	GRPCWeb       Protocol = "gRPC-Web"
	ConnectStream Protocol = "Connect streaming"
	ConnectUnary  Protocol = "Connect"
)

// MediaType returns the content type in lower case, without parameters.
func MediaType(h http.Header) string {
	mediaType, _, _ := strings.Cut(h.Get("Content-Type"), ";")
	return strings.ToLower(strings.TrimSpace(mediaType))
}

// ProtocolOf returns the protocol of a request with the given headers.
func ProtocolOf(h http.Header) Protocol {
	switch base, _, _ := strings.Cut(MediaType(h), "+"); {
	case base == "application/grpc":
		return GRPC
	case base == "application/grpc-web", base == "application/grpc-web-text":
		return GRPCWeb
	case base == "application/connect":
		return ConnectStream
	case base == "application/proto", h.Get("Connect-Protocol-Version") != "":
		return ConnectUnary
	}
	return ""
}

// Framed reports whether the protocol sends errors with HTTP status 200.
func (p Protocol) Framed() bool { return p != "" && p != ConnectUnary }

// Code is an RPC status code, with its name in the Connect protocol.
type Code struct {
	Number int32
	Name   string
}

var unimplemented = Code{12, "unimplemented"}

// CodeFor returns the code for the HTTP status of one of the middleware's own errors.
func CodeFor(status int) Code {
	switch status {
	case http.StatusBadRequest, http.StatusUnprocessableEntity:
		return Code{3, "invalid_argument"}
	case http.StatusForbidden:
		return Code{7, "permission_denied"}
	case http.StatusRequestEntityTooLarge:
		return Code{8, "resource_exhausted"}
	case http.StatusGone:
		return Code{9, "failed_precondition"}
	case http.StatusConflict:
		return Code{10, "aborted"}
	case http.StatusUnsupportedMediaType:
		return unimplemented
	case http.StatusServiceUnavailable:
		return Code{14, "unavailable"}
	case http.StatusUnauthorized:
		return Code{16, "unauthenticated"}
	}
	return Code{13, "internal"}
}

// Refuse ends a call in a framed protocol with the code UNIMPLEMENTED. The message must be
// printable ASCII without "%", which gRPC would need escaped.
func Refuse(w http.ResponseWriter, r *http.Request, message string) {
	h := w.Header()
	h.Set("Content-Type", MediaType(r.Header))
	if ProtocolOf(r.Header) != ConnectStream { // a "trailers-only" response
		h.Set("Grpc-Status", strconv.Itoa(int(unimplemented.Number)))
		h.Set("Grpc-Message", message)
		h.Add("Access-Control-Expose-Headers", "Grpc-Status, Grpc-Message")
		w.WriteHeader(http.StatusOK)
		return
	}
	end, err := json.Marshal(map[string]map[string]string{"error": {"code": unimplemented.Name, "message": message}})
	if err != nil { // strings always encode
		panic(err)
	}
	const endOfStream = 2
	w.WriteHeader(http.StatusOK)
	_, _ = w.Write(append(binary.BigEndian.AppendUint32([]byte{endOfStream}, uint32(len(end))), end...)) //nolint:gosec // a short constant message
}
