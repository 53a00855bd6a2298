package console

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"golang.org/x/oauth2"
)

const signOnTimeout = 10 * time.Minute

// signOnState describes an OpenID Connect sign-on in progress. It is kept in an encrypted cookie,
// so servers store nothing and any of them can handle the identity provider's callback. A callback
// cannot be reused, because the provider accepts each authorization code only once (RFC 6749,
// section 4.1.2).
type signOnState struct {
	State    string    `json:"state"`
	Nonce    string    `json:"nonce"`
	Verifier string    `json:"verifier"`
	Began    time.Time `json:"began"`
	// Before names the browser's previous session, which ends when the new one starts.
	Before string `json:"before,omitempty"`
	// Next is the page to open afterwards, as returned by deepLink.
	Next string `json:"next,omitempty"`
	// Confirm is set if the sign-on only confirms the groups of the session that Before names.
	Confirm bool `json:"confirm,omitempty"`
	// Refusals counts how often the provider has refused the requested scopes.
	Refusals int `json:"refusals,omitempty"`
}

func newSignOnState(now time.Time, previous string) signOnState {
	return signOnState{State: newRandom(), Nonce: newRandom(), Verifier: oauth2.GenerateVerifier(), Began: now, Before: previous}
}

func newRandom() string {
	raw := make([]byte, secretBytes)
	_, _ = rand.Read(raw) // never returns an error
	return base64.RawURLEncoding.EncodeToString(raw)
}

var errInvalidState = errors.New("the sign-on was not started by this server")

// The purposes of sealers.
const (
	sealsState       = "warifu console sign-on 1"
	sealsCredentials = "warifu console provider token 1" //nolint:gosec // a label, not a credential
)

// sealer encrypts with a key that each server derives from the OAuth client secret.
type sealer struct{ cipher.AEAD }

func newSealer(secret, purpose string) (sealer, error) {
	key, err := hkdf.Key(sha256.New, []byte(secret), nil, purpose, 32)
	if err != nil {
		return sealer{}, fmt.Errorf("derive sign-on key: %w", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return sealer{}, fmt.Errorf("create cipher: %w", err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return sealer{aead}, err
}

// seal returns the cookie value for p.
func (s sealer) seal(p signOnState) (string, error) {
	var plain bytes.Buffer
	enc := json.NewEncoder(&plain)
	enc.SetEscapeHTML(false) // each & in Next would take six bytes of the cookie
	if err := enc.Encode(p); err != nil {
		return "", fmt.Errorf("encode sign-on state: %w", err)
	}
	return base64.RawURLEncoding.EncodeToString(s.Seal(nil, nil, plain.Bytes(), nil)), nil //nolint:gosec // G407: the AEAD draws a random nonce
}

// open decrypts a cookie value and checks its age.
func (s sealer) open(cookie string, now time.Time) (p signOnState, err error) {
	box, err := base64.RawURLEncoding.DecodeString(cookie)
	if err != nil {
		return p, errInvalidState
	}
	plain, err := s.Open(nil, nil, box, nil)
	if err != nil {
		return p, errInvalidState
	}
	if err := json.Unmarshal(plain, &p); err != nil || now.Sub(p.Began).Abs() >= signOnTimeout { // Abs allows for clock skew
		return signOnState{}, errInvalidState
	}
	return p, nil
}
