package interceptor

import (
	"context"
	"time"

	"github.com/warifu/warifu/server/tenant"
)

// Session authenticates a console call in place of a bearer key.
type Session struct {
	// KeyID identifies the API key that was authenticated at sign-in. Its validity and permissions
	// are checked again on every call.
	KeyID string
	// Person is the signed-in user's name for the audit log, if known.
	Person string
}

type sessionKey struct{}

// WithSession returns a context whose call belongs to a session.
func WithSession(ctx context.Context, s Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// resolvePrincipal uses the session in ctx if there is one, and otherwise the bearer key.
func resolvePrincipal(ctx context.Context, dir *tenant.Directory, authorization string, now time.Time) (*tenant.Principal, bool) {
	if s, ok := ctx.Value(sessionKey{}).(Session); ok {
		return dir.Current(s.KeyID, now)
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
