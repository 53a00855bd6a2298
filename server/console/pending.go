package console

import (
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

// signOnTimeout is how long a sign-on may take.
const signOnTimeout = 10 * time.Minute

// signOnState is a sign-on that somebody has begun. The browser has it, sealed, so whichever
// server it comes back to can go on, and beginning one costs no server anything. That it
// is used once is the provider's to see: it takes a code once (RFC 6749, section 4.1.2).
type signOnState struct {
	State    string    `json:"state"`
	Nonce    string    `json:"nonce"`
	Verifier string    `json:"verifier"`
	Began    time.Time `json:"began"`
	// Before names the session that the browser had; it ends when this one begins.
	Before string `json:"before,omitempty"`
}

func newSignOnState(now time.Time, previous string) signOnState {
	return signOnState{State: newRandom(), Nonce: newRandom(), Verifier: oauth2.GenerateVerifier(), Began: now, Before: previous}
}

// newRandom is a text that nobody guesses.
func newRandom() string {
	raw := make([]byte, secretBytes)
	_, _ = rand.Read(raw) // never fails: it ends the process instead
	return base64.RawURLEncoding.EncodeToString(raw)
}

// errPending: this is no sign-on that was begun here.
var errInvalidState = errors.New("the sign-on was not started by this server")

// sealer seals sign-ons with a key that all servers have: it is drawn from the secret
// that they share with the provider.
type sealer struct{ cipher.AEAD }

func newSealer(secret string) (sealer, error) {
	key, err := hkdf.Key(sha256.New, []byte(secret), nil, "warifu console sign-on 1", 32)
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

// seal returns what a cookie holds of a sign-on.
func (s sealer) seal(p signOnState) (string, error) {
	plain, err := json.Marshal(p)
	if err != nil {
		return "", fmt.Errorf("encode sign-on state: %w", err)
	}
	return base64.RawURLEncoding.EncodeToString(s.Seal(nil, nil, plain, nil)), nil // this AEAD draws its nonces itself
}

// open reads a cookie.
func (s sealer) open(cookie string, now time.Time) (p signOnState, err error) {
	box, err := base64.RawURLEncoding.DecodeString(cookie)
	if err != nil {
		return p, errInvalidState
	}
	plain, err := s.Open(nil, nil, box, nil)
	if err != nil {
		return p, errInvalidState
	}
	if err := json.Unmarshal(plain, &p); err != nil || now.Sub(p.Began).Abs() >= signOnTimeout { // clocks of servers differ
		return signOnState{}, errInvalidState
	}
	return p, nil
}
