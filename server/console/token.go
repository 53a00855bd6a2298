package console

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"strings"

	"github.com/warifu/warifu/storage/registry"
)

const (
	// notePrefix begins the names of sessions among the registry's notes.
	notePrefix = "console/session/"
	// A token is the ID of a key, which may have dots, a dot, and in base64url: the ID of a
	// session, a secret, and what says that a server made both.
	sessionIDBytes = 16
	secretBytes    = 32
	macBytes       = 16
	tokenBytes     = sessionIDBytes + secretBytes + macBytes
	// macPurpose is what the secret of a key is drawn for.
	macPurpose = "warifu console session 1"
)

// token is what a browser has of a session. A session has another one now and then.
type token struct {
	keyID   string
	session []byte // the session's ID
	// name of the session's note, by which it is found and ended.
	name string
	// sum is what the note says of the token: who reads the store has no session by it.
	sum [sha256.Size]byte
}

// secrets draws the secret of a key; false where no key has that ID.
// tenant.Directory.Secret does.
type secrets func(keyID, use string) ([]byte, bool)

// newToken returns a new token of a session, and as the cookie has it.
func (s secrets) newToken(keyID string, session []byte) (t token, cookie string, ok bool) {
	raw := make([]byte, sessionIDBytes+secretBytes, tokenBytes)
	copy(raw, session)
	_, _ = rand.Read(raw[sessionIDBytes:]) // never fails: it ends the process instead
	mac, ok := s.sign(keyID, raw)
	if !ok {
		return t, "", false
	}
	cookie = keyID + "." + base64.RawURLEncoding.EncodeToString(append(raw, mac...))
	return tokenOf(keyID, raw, cookie), cookie, true
}

// parseToken returns the token in a cookie; false where no server has made it. So nobody has
// the store asked for what they made up.
func (s secrets) parseToken(cookie string) (t token, ok bool) {
	dot := strings.LastIndexByte(cookie, '.')
	if dot < 0 || !registry.IsKeyID(cookie[:dot]) || len(cookie)-dot-1 != base64.RawURLEncoding.EncodedLen(tokenBytes) {
		return t, false
	}
	raw, err := base64.RawURLEncoding.Strict().DecodeString(cookie[dot+1:])
	if err != nil || len(raw) != tokenBytes { // it passes over ends of lines
		return t, false
	}
	payload, gotMAC := raw[:sessionIDBytes+secretBytes], raw[sessionIDBytes+secretBytes:]
	mac, ok := s.sign(cookie[:dot], payload)
	if !ok || subtle.ConstantTimeCompare(mac, gotMAC) != 1 {
		return t, false
	}
	return tokenOf(cookie[:dot], payload, cookie), true
}

// sign is what only servers that know the key can make of a token.
func (s secrets) sign(keyID string, raw []byte) ([]byte, bool) {
	secret, ok := s(keyID, macPurpose)
	if !ok {
		return nil, false
	}
	mac := hmac.New(sha256.New, secret)
	mac.Write(raw)
	return mac.Sum(nil)[:macBytes], true
}

func tokenOf(keyID string, raw []byte, cookie string) token {
	return token{
		keyID: keyID, session: raw[:sessionIDBytes], name: notePrefix + keyID + "/" + base64.RawURLEncoding.EncodeToString(raw[:sessionIDBytes]), sum: sha256.Sum256([]byte(cookie)),
	}
}
