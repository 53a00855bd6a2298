package console

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

var (
	errRevoked = errors.New("the sign-on provider has ended the user's access")
	// errNeedsBrowser means that only a new sign-on can confirm the user's groups.
	errNeedsBrowser = errors.New("no token can confirm the user's groups")
)

// credential lets the server ask the provider about a user again. It has at most one token.
type credential struct {
	Subject string `json:"sub"`
	// Verified is set if the user had a verified address at sign-in.
	Verified bool   `json:"verified,omitempty"`
	Refresh  string `json:"refresh,omitempty"`
	// Access is kept if there is no refresh token and the userinfo endpoint has the groups.
	Access string `json:"access,omitempty"`
}

// identify exchanges an authorization code for an ID token, and verifies the token.
func (p *provider) identify(ctx context.Context, code string, state *signOnState, clock func() time.Time) (user oidcUser, cred credential, err error) {
	err = p.ask(ctx, clock(), func(ctx context.Context, d *discovery) error {
		tokens, err := d.client.Exchange(ctx, code, oauth2.VerifierOption(state.Verifier))
		if err != nil {
			return fmt.Errorf("exchange the code: %w", err)
		}
		id, fromID, err := d.verify(ctx, tokens, clock)
		if err != nil {
			return err
		}
		if subtle.ConstantTimeCompare([]byte(id.Nonce), []byte(state.Nonce)) != 1 {
			return errors.New("the ID token belongs to a different sign-on")
		}
		user, err = p.describe(ctx, d, &credential{Subject: id.Subject, Verified: true}, fromID, tokens)
		if err != nil { // groups are enough, and some providers let no client use their userinfo endpoint
			if fromID.groupReport(p.cfg.Claim, d.dialect) == groupsMissing {
				return err
			}
			if user, err = userOf(fromID, id.Subject, p.cfg.Claim, d.dialect); err != nil {
				return err
			}
		}
		cred = credential{Subject: id.Subject, Verified: user.verified, Refresh: tokens.RefreshToken}
		if cred.Refresh == "" && user.report == groupsListed && fromID.lookUp(p.cfg.Claim) == nil {
			cred.Access = tokens.AccessToken
		}
		return nil
	})
	return user, cred, err
}

// reidentify asks the provider about a signed-in user. The returned credential replaces cred even
// after an error, because the provider may have rotated the refresh token by then.
func (p *provider) reidentify(ctx context.Context, cred credential, clock func() time.Time) (user oidcUser, _ credential, err error) {
	if cred.Refresh == "" && cred.Access == "" {
		return user, cred, errNeedsBrowser
	}
	err = p.ask(ctx, clock(), func(ctx context.Context, d *discovery) (err error) {
		tokens := &oauth2.Token{AccessToken: cred.Access}
		if cred.Refresh != "" {
			if tokens, err = d.client.TokenSource(ctx, &oauth2.Token{RefreshToken: cred.Refresh}).Token(); err != nil {
				return refreshError(err)
			}
			cred.Refresh = cmp.Or(tokens.RefreshToken, cred.Refresh)
		}
		user, err = p.redescribe(ctx, d, &cred, tokens, clock)
		return err
	})
	if err != nil && cred.Refresh == "" { // the access token has probably expired
		err = fmt.Errorf("%w: %w", errNeedsBrowser, err)
	}
	return user, cred, err
}

// redescribe reads the user from tokens that may lack an ID token (OpenID Connect Core 1.0,
// section 12.2).
func (p *provider) redescribe(ctx context.Context, d *discovery, cred *credential, tokens *oauth2.Token, clock func() time.Time) (oidcUser, error) {
	if raw, _ := tokens.Extra("id_token").(string); raw == "" {
		user, err := p.describe(ctx, d, cred, claims{}, tokens)
		if err == nil && user.report != groupsListed { // the groups may be in ID tokens only
			return user, errNeedsBrowser
		}
		return user, err
	}
	id, fromID, err := d.verify(ctx, tokens, clock)
	if err != nil {
		return oidcUser{}, err
	}
	if id.Subject != cred.Subject {
		return oidcUser{}, fmt.Errorf("%w: the new ID token is another user's", errRevoked)
	}
	return p.describe(ctx, d, cred, fromID, tokens)
}

// refreshError tells the provider's refusal of a user from an outage (RFC 6749, section 5.2).
func refreshError(err error) error {
	response, ok := errors.AsType[*oauth2.RetrieveError](err)
	switch {
	case !ok, response.ErrorCode == "", response.ErrorCode == "temporarily_unavailable", response.ErrorCode == "server_error",
		response.Response.StatusCode == http.StatusTooManyRequests, response.Response.StatusCode >= http.StatusInternalServerError:
		return fmt.Errorf("refresh the tokens: %w", err)
	case response.ErrorCode == "invalid_grant":
		return fmt.Errorf("%w: %w", errRevoked, err)
	}
	return fmt.Errorf("%w: %w", errNeedsBrowser, err)
}

func (d *discovery) verify(ctx context.Context, tokens *oauth2.Token, clock func() time.Time) (*oidc.IDToken, claims, error) {
	raw, ok := tokens.Extra("id_token").(string)
	if !ok {
		return nil, nil, errors.New("the provider's response has no ID token")
	}
	id, err := d.Verifier(&oidc.Config{ClientID: d.client.ClientID, Now: clock}).Verify(ctx, raw)
	if err != nil {
		return nil, nil, fmt.Errorf("verify the ID token: %w", err)
	}
	var c claims
	if err := id.Claims(&c); err != nil {
		return nil, nil, fmt.Errorf("read the ID token: %w", err)
	}
	return id, c, nil
}

// describe reads the user from the ID token's claims. It also asks the userinfo endpoint if they lack
// the groups, or say nothing about an expected address.
func (p *provider) describe(ctx context.Context, d *discovery, expected *credential, fromID claims, tokens *oauth2.Token) (oidcUser, error) {
	subject := expected.Subject
	incomplete := fromID.groupReport(p.cfg.Claim, d.dialect) == groupsMissing || expected.Verified && fromID["email_verified"] == nil
	if !incomplete || !d.dialect.userInfoAddsClaims() || d.UserInfoEndpoint() == "" {
		return userOf(fromID, subject, p.cfg.Claim, d.dialect)
	}
	info, err := d.UserInfo(ctx, oauth2.StaticTokenSource(tokens))
	if err != nil {
		return oidcUser{}, fmt.Errorf("ask the userinfo endpoint for what the ID token lacks: %w", err)
	}
	if info.Subject != subject { // OpenID Connect Core 1.0, section 5.3.2
		return oidcUser{}, errors.New("the userinfo response is about another user")
	}
	var fromInfo claims
	if err := info.Claims(&fromInfo); err != nil {
		return oidcUser{}, fmt.Errorf("read the userinfo response: %w", err)
	}
	return userOf(fromID.withUserInfo(fromInfo), subject, p.cfg.Claim, d.dialect)
}
