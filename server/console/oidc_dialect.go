package console

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

// dialect identifies a provider whose discovery document does not tell how to use it.
type dialect int

const (
	standard dialect = iota
	// entra has nothing at its userinfo endpoint that its ID token lacks.
	entra
	// google has no groups at all, and its own way to ask for a refresh token.
	google
	// keycloak issues a refresh token unasked. With offline_access, that token would outlive a
	// sign-out at Keycloak, and a user without the role of that name could not sign in.
	keycloak
	// okta leaves custom scopes out of its discovery document by default.
	okta
)

var oktaAuthorize = regexp.MustCompile(`/oauth2/([^/]+/)?v1/authorize$`)

// dialectOf uses the path of the authorization endpoint, which custom domains do not change.
func dialectOf(authURL string) dialect {
	u, err := url.Parse(authURL)
	switch {
	case err != nil:
		return standard
	case strings.HasSuffix(u.Path, "/oauth2/v2.0/authorize"):
		return entra
	case u.Path == "/o/oauth2/v2/auth":
		return google
	case strings.HasSuffix(u.Path, "/protocol/openid-connect/auth"):
		return keycloak
	case oktaAuthorize.MatchString(u.Path):
		return okta
	}
	return standard
}

// scopeChoices returns the scope parameters to try, best first. A provider can list a scope and
// still refuse it to one client. supported is nil if the provider lists no scopes.
func (d dialect) scopeChoices(configured, supported []string) []string {
	if configured != nil {
		return []string{strings.Join(append([]string{oidc.ScopeOpenID}, configured...), " ")}
	}
	choices := []string{"openid email profile"}
	if d != keycloak && slices.Contains(supported, oidc.ScopeOfflineAccess) {
		choices = withScopeFirst(choices, oidc.ScopeOfflineAccess)
	}
	if d == okta || supported == nil || slices.Contains(supported, claimGroups) {
		choices = withScopeFirst(choices, claimGroups)
	}
	return choices
}

// withScopeFirst returns each choice with the scope, and then each without it.
func withScopeFirst(choices []string, scope string) (all []string) {
	for _, choice := range choices {
		all = append(all, choice+" "+scope)
	}
	return append(all, choices...)
}

// authOptions returns the parameters that the provider needs to issue a refresh token.
func (d dialect) authOptions() []oauth2.AuthCodeOption {
	if d == google { // without the prompt, only a user's first sign-in gets one
		return []oauth2.AuthCodeOption{oauth2.AccessTypeOffline, oauth2.ApprovalForce}
	}
	return nil
}

func (d dialect) userInfoAddsClaims() bool { return d != entra && d != google }
