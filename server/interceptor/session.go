package interceptor

import (
	"context"
	"time"

	"github.com/warifu/warifu/server/tenant"
)

// Session is what a call that belongs to one is made with, in the place of a bearer key.
type Session struct {
	// KeyID names a key that was authenticated before. What it may do, and whether it is
	// let in at all, is looked up anew for each call.
	KeyID string
	// Person is who signed in with that key's rights, as the audit log has it; "": whoever
	// has the key.
	Person string
}

type sessionKey struct{}

// WithSession returns a context whose call belongs to a session.
func WithSession(ctx context.Context, s Session) context.Context {
	return context.WithValue(ctx, sessionKey{}, s)
}

// resolvePrincipal is who makes a call with that Authorization header, or within a session.
func resolvePrincipal(ctx context.Context, dir *tenant.Directory, authorization string, now time.Time) (*tenant.Principal, bool) {
	if s, ok := ctx.Value(sessionKey{}).(Session); ok {
		return dir.Current(s.KeyID, now)
	}
	return dir.Authenticate(bearerToken(authorization), now)
}

// Actor is who makes the call, for the audit log: the key, and the person who signed in
// with its rights, where that is known.
func (c *Call) Actor() string {
	if s, ok := c.Context.Value(sessionKey{}).(Session); ok && s.Person != "" {
		return c.Principal.KeyID + " (" + s.Person + ")"
	}
	return c.Principal.KeyID
}
