package idemrpc

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

const (
	handlerTimeoutDefault = 5 * time.Minute
	responseBytesDefault  = 256 << 10 // as in idemhttp
)

// Config configures a [Middleware]. Backend, Consumer and Principal are required. The fields
// without a comment are those of [idemhttp.Config].
type Config struct {
	Backend  idemhttp.Backend
	Consumer string
	// Principal returns a stable ID of the caller's account. The request has the call's context, its
	// metadata as headers, and its procedure as the path.
	Principal func(r *http.Request) (string, error)
	Scope     idemhttp.Scope
	Previous  *idemhttp.Previous

	ReplayAcrossHosts bool

	// Methods lists the procedures to protect, such as "/shop.v1.Orders/Create", or whole services,
	// such as "/shop.v1.Orders/". By default it has every service. Of a whole service, methods with
	// the idempotency_level NO_SIDE_EFFECTS pass through, and IDEMPOTENT ones need no key. The default
	// leaves out gRPC's health, reflection and channelz services.
	Methods []string
	// KeyHeader is the metadata that holds the key. Default: Idempotency-Key. A key there is 1-255
	// printable ASCII characters.
	KeyHeader string
	// KeyField is a string or integer field of the request, such as "request_id" or "meta.id". If the
	// request has a value there, that is the key, and KeyHeader is ignored.
	KeyField string
	// Optional passes calls without a key to the handler, without deduplication.
	Optional bool
	OmitKey  bool
	// IgnoreFields may differ between retries. Each is a full name, such as "shop.v1.Order.sent_at".
	IgnoreFields []string
	Time         func(r *http.Request, key string) time.Time

	Wait, Lease time.Duration
	Recoveries  []warifu.ClaimOption
	// HandlerTimeout replaces the caller's deadline, unless that is later. A handler is not stopped
	// when its caller gives up, so that a retry can get the result. Default: 5 minutes.
	HandlerTimeout time.Duration
	// ResponseBytesMax limits the stored message or error. Retries of a call with a larger message
	// get RESPONSE_GONE, and a larger error replays as its code. Default: 256 KiB. Maximum: 512 KiB.
	ResponseBytesMax int
	// FinalCodes are stored and replayed. By default they are INVALID_ARGUMENT, NOT_FOUND,
	// ALREADY_EXISTS, FAILED_PRECONDITION and OUT_OF_RANGE. RetryCodes release the key. By default
	// they are UNAUTHENTICATED, PERMISSION_DENIED, RESOURCE_EXHAUSTED and ABORTED. A code that you
	// list overrides its default.
	FinalCodes, RetryCodes []code.Code
	// ServerErrors selects what happens to the key after any other code.
	ServerErrors idemhttp.ServerErrors
	// AllowHeaders and DenyHeaders select the stored headers and trailers, as in [idemhttp.Config].
	// Credentials are not stored by default.
	AllowHeaders, DenyHeaders []string

	Logger *slog.Logger
}

// ClientConfig configures a client interceptor. The zero value selects the defaults.
//
// The interceptor gives each unary call a key, unless the method has no side effects, and retries it
// with that key. Use it only for servers that honor the key. It retries after UNAVAILABLE,
// DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, and ABORTED with a google.rpc.RetryInfo, unless the error is
// a replay. See [idemhttp.WithKey] to choose the key. In connect-go, it also retries a response
// that breaks off.
//
// Allow enough attempts to outlast the slowest handler. After a failure with an unknown outcome,
// they must also outlast the lease, which is 30 s by default. Otherwise the call ends with
// IN_FLIGHT, and you must repeat it with the same key.
//
// A handler that forwards its incoming metadata also forwards its key. Remove the key from the
// copy, or give each call its own, such as the incoming key and a suffix.
type ClientConfig struct {
	// KeyHeader holds the key. A call that already has it keeps its key. Default: Idempotency-Key.
	KeyHeader string
	Retry     idemhttp.Retry
}

// validate checks what idemhttp does not. Names are checked against the generated code, because a
// misspelled one would leave calls unprotected.
func (c *Config) validate() error {
	var errs []error
	failIf := func(invalid bool, format string, args ...any) {
		if invalid {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	var methods []protoreflect.MethodDescriptor
	for _, name := range c.Methods {
		switch d := rpc.Find(name).(type) {
		case protoreflect.ServiceDescriptor:
			failIf(name != "/"+string(d.FullName())+"/", "Methods: write %q as /%s/", name, d.FullName())
			for i := range d.Methods().Len() {
				methods = append(methods, d.Methods().Get(i))
			}
		case protoreflect.MethodDescriptor:
			procedure := fmt.Sprintf("/%s/%s", d.Parent().FullName(), d.Name())
			failIf(name != procedure, "Methods: write %q as %s", name, procedure)
			failIf(d.IsStreamingClient() || d.IsStreamingServer(), "Methods: %s streams, so it cannot be deduplicated", name)
			methods = append(methods, d)
		default:
			failIf(true, "Methods: the program has no generated code for %q", name)
		}
	}
	if c.KeyField != "" {
		hasField := func(m protoreflect.MethodDescriptor) bool { return keyPath(m.Input(), c.KeyField) != nil }
		failIf(!protoreflect.FullName(c.KeyField).IsValid() || len(methods) > 0 && !slices.ContainsFunc(methods, hasField),
			"KeyField: %q is not a string or integer field of a request", c.KeyField)
	}
	for _, name := range c.IgnoreFields {
		_, ok := rpc.Find(name).(protoreflect.FieldDescriptor)
		failIf(!ok || strings.Contains(name, "/"), "IgnoreFields: %q is not the full name of a field", name)
	}
	for _, listed := range slices.Concat(c.FinalCodes, c.RetryCodes) {
		failIf(listed <= code.Code_OK || listed > code.Code_UNAUTHENTICATED, "FinalCodes and RetryCodes: %s is not an error code", listed)
	}
	for _, final := range c.FinalCodes {
		failIf(slices.Contains(c.RetryCodes, final), "%s is in both FinalCodes and RetryCodes", final)
	}
	failIf(c.HandlerTimeout < 0, "HandlerTimeout must not be negative")
	return errors.Join(errs...)
}

var (
	finalCodes = []code.Code{
		code.Code_INVALID_ARGUMENT, code.Code_NOT_FOUND, code.Code_ALREADY_EXISTS, code.Code_FAILED_PRECONDITION, code.Code_OUT_OF_RANGE,
	}
	retryCodes = []code.Code{code.Code_UNAUTHENTICATED, code.Code_PERMISSION_DENIED, code.Code_RESOURCE_EXHAUSTED, code.Code_ABORTED}
)

// httpStatus returns a status for which idemhttp does with the key what the error code requires.
func (c *Config) httpStatus(failure code.Code) int {
	final := slices.Contains(c.FinalCodes, failure)
	switch {
	case slices.Contains(c.RetryCodes, failure), slices.Contains(retryCodes, failure) && !final:
		return http.StatusTooManyRequests
	case final, slices.Contains(finalCodes, failure):
		return http.StatusBadRequest
	}
	return http.StatusInternalServerError
}
