package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage/registry"
)

// A request whose session is overdue waits for another request's check, for less than the 30 s after
// which the web app gives up.
const (
	checkPollEvery = 100 * time.Millisecond
	checkPollsMax  = 200
)

var errUnconfirmed = errors.New("the sign-on provider has not confirmed the user's groups")

// checkMembership returns the session with groups that the provider has confirmed recently.
func (c *Console) checkMembership(ctx context.Context, s cachedSession) (cachedSession, error) {
	for range checkPollsMax {
		now := c.Clock()
		var err error
		switch s.nextCheckStep(s.storeTime(now)) {
		case proceed:
			return s, nil
		case confirmInBrowser:
			return s, errNeedsBrowser
		case refuseUnconfirmed:
			return s, errUnconfirmed
		case awaitCheck:
			s, err = c.awaitCheck(ctx, &s)
		case runCheck:
			valid := s.groupsValid(s.storeTime(now))
			if valid && now.Sub(s.loadedAt).Abs() >= reloadEvery { // the store is not responding
				return s, nil
			}
			before := s
			if s, err = c.runCheck(ctx, s); err != nil && valid && !errors.Is(err, errSessionEnded) {
				c.Logger.Warn("console: cannot record a membership check", "cause", err)
				return before, nil
			}
		}
		if err != nil {
			return s, err
		}
	}
	return s, errUnconfirmed
}

func (c *Console) awaitCheck(ctx context.Context, s *cachedSession) (cachedSession, error) {
	select {
	case <-time.After(checkPollEvery):
		return c.sessions.reload(ctx, s.name, s, c.Clock())
	case <-ctx.Done():
		return *s, errUnconfirmed
	}
}

// runCheck takes the lease, asks the provider and stores the outcome. It continues if the browser
// disconnects, so that a rotated refresh token is not lost.
func (c *Console) runCheck(ctx context.Context, s cachedSession) (cachedSession, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkLease)
	defer cancel()
	began := s.storeTime(c.Clock())
	leased, previous := s.sessionRecord, s.Check.State
	leased.Check = membershipCheck{State: checkRunning, Since: began, Holder: newRandom()}
	if err := c.sessions.swap(ctx, s.name, &s, leased); errors.Is(err, errConflict) {
		return c.sessions.reload(ctx, s.name, &s, c.Clock())
	} else if err != nil {
		return s, err
	}
	user, err := c.askProvider(ctx, s.name)
	// After a check that did not succeed, the provider may have rotated the token without this server
	// learning it. A refusal then says nothing about the user.
	if errors.Is(err, errRevoked) && previous != checkIdle {
		err = fmt.Errorf("%w: the token may be outdated: %s", errNeedsBrowser, err.Error())
	}
	if err != nil {
		return c.recordFailedCheck(ctx, &s, err)
	}
	fresh := c.newOwner(ctx, &user)
	return c.sessions.update(ctx, s.name, c.Clock(), func(s *cachedSession) { s.confirm(&fresh, began) })
}

func (c *Console) recordFailedCheck(ctx context.Context, leased *cachedSession, cause error) (cachedSession, error) {
	state := checkFailed
	switch {
	case errors.Is(cause, errRevoked):
		c.Logger.Info("console: session ended by the sign-on provider", "person", leased.Label(), "cause", loggable(cause))
		if err := c.sessions.end(ctx, leased.name); err != nil { // the next check ends it
			c.Logger.Warn("console: cannot end session", "cause", err)
		}
		return cachedSession{}, errSessionEnded
	case errors.Is(cause, errNeedsBrowser):
		c.Logger.Info("console: the browser must confirm the user's groups", "person", leased.Label(), "cause", loggable(cause))
		state = checkNeedsBrowser
	default:
		c.Logger.Warn("console: cannot check the user's groups", "person", leased.Label(), "cause", loggable(cause))
	}
	now := c.Clock()
	return c.sessions.update(ctx, leased.name, now, func(s *cachedSession) {
		if s.Check == leased.Check { // otherwise the outcome of a later check stands
			s.Check = membershipCheck{State: state, Since: s.storeTime(now)}
		}
	})
}

func (c *Console) askProvider(ctx context.Context, name string) (oidcUser, error) {
	cred, err := c.loadCredential(ctx, name)
	if err != nil {
		return oidcUser{}, err
	}
	user, cred, err := c.signOn.provider.reidentify(ctx, cred, c.Clock)
	// Saving an unchanged credential extends its note.
	if saveErr := c.saveCredential(ctx, name, cred); saveErr != nil && err == nil {
		return user, fmt.Errorf("save the provider's token: %w", saveErr)
	}
	return user, err
}

// saveCredential stores the session's credential, encrypted. The note outlives the session, which
// ends an idle timeout after its last request, and requests cause a check at least every
// membershipAgeMax.
func (c *Console) saveCredential(ctx context.Context, name string, cred credential) error {
	plain, err := json.Marshal(cred)
	if err != nil {
		return fmt.Errorf("encode the token: %w", err)
	}
	sealed := c.signOn.credentials.Seal(nil, nil, plain, c.credentialContext(name)) //nolint:gosec // G407: the AEAD draws a random nonce
	return c.Notes.PutNote(ctx, session.CredentialNote(name), sealed, min(c.Idle+membershipAgeMax, registry.NoteMax))
}

// loadCredential returns errNeedsBrowser if the session has none that this server can use: it was
// stored without one, or the sign-on settings have changed.
func (c *Console) loadCredential(ctx context.Context, name string) (cred credential, err error) {
	found, err := c.Notes.Notes(ctx, session.CredentialNote(name))
	if err != nil {
		return cred, fmt.Errorf("read the provider's token: %w", err)
	}
	if len(found.Notes) == 0 {
		return cred, errNeedsBrowser
	}
	plain, err := c.signOn.credentials.Open(nil, nil, found.Notes[0].Doc, c.credentialContext(name))
	if err != nil || json.Unmarshal(plain, &cred) != nil {
		return cred, errNeedsBrowser
	}
	return cred, nil
}

// credentialContext binds a credential to its session, and to the provider that may receive it.
func (c *Console) credentialContext(name string) []byte { return []byte(c.signOn.Issuer + " " + name) }
