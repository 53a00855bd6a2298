// Package rpc is the contract between package idemrpc and its adapters for RPC libraries.
package rpc

import (
	"context"
	"net/http"
	"slices"

	"google.golang.org/genproto/googleapis/rpc/status"
)

// Call is a unary call to a server.
type Call struct {
	Method
	// Header is the request's metadata. Binary values are in base64, as on the wire.
	Header  http.Header
	Request any
	// Handle runs the handler, and must send nothing. A transactional backend can call it again.
	Handle func(ctx context.Context) Reply
}

// Reply is the result of a call.
type Reply struct {
	Message any
	// Status is the error as the client sees it, or nil after a success.
	Status          *status.Status
	Header, Trailer http.Header
}

// Outcome tells an adapter what to send.
type Outcome struct {
	// Pass means that the call has no key and needs none. The adapter must run the handler itself.
	Pass bool
	// Reply is a replay or an error. It is nil if the adapter must send the result of the handler's last run.
	Reply *Reply
	// Info has the middleware's own metadata, which goes with either.
	Info http.Header
}

// Changed returns the metadata that a handler added or changed. The rest comes from outer
// interceptors, which set it again on a replay.
func Changed(before, after http.Header) http.Header {
	changed := http.Header{}
	for name, values := range after {
		if !slices.Equal(before[name], values) {
			changed[name] = slices.Clone(values)
		}
	}
	return changed
}
