package interceptor

import (
	"context"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/tenant"
)

const bearer = "bearer "

var (
	errUnauthenticated = fault.New(warifuv1.Reason_REASON_UNAUTHENTICATED,
		"no valid API key; send one as 'Authorization: Bearer wf_...'")
	errThrottled = fault.New(warifuv1.Reason_REASON_UNAUTHENTICATED,
		"too many calls with an invalid API key came from this address; nothing was applied; correct the key and retry in a minute").After(throttleWindow)
	errUnverified = fault.New(warifuv1.Reason_REASON_STORE_UNAVAILABLE,
		"this server does not know the API key and cannot check whether it is new; nothing was applied; retry after retry_after").After(staleRetryAfter)
	errSuspended = fault.New(warifuv1.Reason_REASON_TENANT_SUSPENDED,
		"the tenant is suspended, so new claims are rejected until a platform administrator resumes it; "+
			"granted attempts can still be completed, extended or released")
)

// Authenticate identifies the caller by API key or console session (see WithSession), without I/O.
// All invalid keys get the same error, whether they are missing, malformed, revoked, expired or
// belong to a deleted tenant. An address that sends many invalid keys gets a throttling error
// instead, but its valid keys still work.
//
// A valid key is rejected if it lacks the method's scope, if the method needs a tenant and
// the key has none, or if a suspended tenant starts new work.
//
// The throttle counts invalid keys by address. A key that another server has just created is accepted.
// Before the interceptor rejects a key that may be new, it calls catchUp, which is tenant.Syncer.CatchUp or nil.
// It does so for a throttled address too, because clients behind a proxy share one.
func Authenticate(dir *tenant.Directory, throttle *Throttle, catchUp func(context.Context) error) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			call := CallFrom(ctx)
			info, _ := connect.CallInfoForServerContext(ctx)
			authorization := info.RequestHeader().Get("Authorization")
			caller, ok := resolvePrincipal(ctx, dir, authorization, call.Began)
			if !ok && catchUp != nil && dir.MayBeNew(bearerToken(authorization), call.Began) {
				err := catchUp(ctx)
				if caller, ok = resolvePrincipal(ctx, dir, authorization, call.Began); !ok && err != nil {
					throttle.Failed(info.PeerAddr, call.Began)
					return errUnverified
				}
			}
			if !ok {
				if !throttle.Failed(info.PeerAddr, call.Began) {
					return errThrottled
				}
				info.ResponseHeader().Set("WWW-Authenticate", "Bearer")
				return errUnauthenticated
			}
			call.Principal = caller
			if f := authorize(call.Method, caller); f != nil {
				return f
			}
			return next(ctx, spec, stream)
		}
	}
}

// Still repeats authentication and authorization during a long poll, in case the key was revoked
// meanwhile. It returns nil if the call is still allowed.
func Still(dir *tenant.Directory, call *Call, now time.Time) *fault.Fault {
	s, ok := call.Value(sessionKey{}).(Session)
	if !ok {
		s.KeyID = call.Principal.KeyID
	}
	principal, ok := s.principal(dir, now)
	if !ok {
		return errUnauthenticated
	}
	return authorize(call.Method, principal)
}

// Authorize returns nil if the caller may also call m. It is for a handler that does the work of
// other methods.
func (c *Call) Authorize(m *Method) error {
	if denied := authorize(m, c.Principal); denied != nil {
		return denied
	}
	return nil
}

// authorize returns nil if p may call m.
func authorize(m *Method, p *tenant.Principal) *fault.Fault {
	switch {
	case !p.Scopes.Has(m.Scope) && !m.admitsAsPlatform(p), p.Tenant == nil && m.Tenant:
		return permissionDenied(m, p)
	case p.Tenant != nil && m.Class == overload.Claim && p.Tenant.Suspended():
		return errSuspended
	}
	return nil
}

// permissionDenied explains why p may not call m. A key of the wrong kind (tenant or platform) is
// reported in preference to a missing scope, because adding the scope would not help.
func permissionDenied(m *Method, p *tenant.Principal) *fault.Fault {
	var message string
	switch {
	case p.Tenant == nil && m.Tenant:
		message = "this method requires a tenant's API key" + withScopes(m.Scope) + ", but the API key is a platform admin key"
	case p.Tenant != nil && m.Scope.Has(tenant.ScopeAdminPlatform):
		message = "this method requires a platform admin key" + withScopes(m.Scope) + ", but the API key belongs to a tenant"
	default:
		message = "the API key lacks " + scopePhrase(m.Scope&^p.Scopes) + ", which this method requires"
	}
	return fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED, message)
}

func (m *Method) admitsAsPlatform(p *tenant.Principal) bool {
	return m.OrPlatform && p.Tenant == nil && p.Scopes.Has(tenant.ScopeAdminPlatform)
}

func withScopes(s tenant.Scope) string {
	if s == 0 {
		return ""
	}
	return " with " + scopePhrase(s)
}

// scopePhrase returns `the "read" scope` or `the "read" and "resolve" scopes`.
func scopePhrase(s tenant.Scope) string {
	names := s.Names()
	phrase := `the "` + strings.Join(names, `" and "`) + `" scope`
	if len(names) > 1 {
		phrase += "s"
	}
	return phrase
}

// bearerToken returns the credential of an Authorization header, "" for any
// other scheme. The scheme's case does not matter (RFC 9110).
func bearerToken(header string) string {
	if len(header) <= len(bearer) || !strings.EqualFold(header[:len(bearer)], bearer) {
		return ""
	}
	return header[len(bearer):]
}

// Session authenticates a console call in place of a bearer key.
type Session struct {
	// KeyID identifies the API key that was authenticated at sign-in. Its validity and permissions
	// are checked again on every call.
	KeyID string
	// Person is the signed-in user's name for the audit log, if known.
	Person string
	// Tenant is set if the call uses the scopes that this tenant's bindings give to Groups. KeyID
	// may then be empty.
	Tenant string
	Groups tenant.Groups
}

func (s *Session) principal(dir *tenant.Directory, now time.Time) (*tenant.Principal, bool) {
	if s.Tenant != "" {
		return dir.Member(s.Tenant, s.Groups, s.KeyID, now)
	}
	return dir.Current(s.KeyID, now)
}

type sessionKey struct{}

// WithSession returns a context whose call belongs to a session.
func WithSession(ctx context.Context, s Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// resolvePrincipal uses the session in ctx if there is one, and otherwise the bearer key.
func resolvePrincipal(ctx context.Context, dir *tenant.Directory, authorization string, now time.Time) (*tenant.Principal, bool) {
	if s, ok := ctx.Value(sessionKey{}).(Session); ok {
		return s.principal(dir, now)
	}
	return dir.Authenticate(bearerToken(authorization), now)
}

// Actor identifies the caller in the audit log by key ID and, if known, user name.
func (c *Call) Actor() string {
	if s, ok := c.Context.Value(sessionKey{}).(Session); ok && s.Person != "" {
		return c.Principal.KeyID + " (" + s.Person + ")"
	}
	return c.Principal.KeyID
}
