package webhook

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// The secret lengths that the Standard Webhooks specification allows.
const (
	SecretBytesMin = 24
	SecretBytesMax = 64
)

const secretPrefix = "whsec_"

// Secret is a signing key. It is redacted when printed.
type Secret struct{ key []byte }

// String implements fmt.Stringer.
func (Secret) String() string { return "********" }

// GoString implements fmt.GoStringer.
func (Secret) GoString() string { return "webhook.Secret{********}" }

// NewSecretText returns a random secret, in the form that ParseSecret reads.
func NewSecretText() string {
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // never returns an error
	return secretPrefix + base64.StdEncoding.EncodeToString(key)
}

// ParseSecret parses "whsec_" followed by a base64 key.
func ParseSecret(text string) (Secret, error) {
	encoded, ok := strings.CutPrefix(text, secretPrefix)
	if !ok {
		return Secret{}, fmt.Errorf("the secret must start with %s", secretPrefix)
	}
	key, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return Secret{}, errors.New("the secret must be valid base64 after " + secretPrefix) // omit err, which could reveal part of the secret
	}
	if n := len(key); n < SecretBytesMin || n > SecretBytesMax {
		return Secret{}, fmt.Errorf("the secret has %d bytes; it must have %d to %d", n, SecretBytesMin, SecretBytesMax)
	}
	return Secret{key}, nil
}

// ParseSecrets reads one secret from each line. The first is the newest.
func ParseSecrets(text string) (secrets []Secret, err error) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		s, err := ParseSecret(line)
		if err != nil {
			return nil, err
		}
		secrets = append(secrets, s)
	}
	if n := len(secrets); n < 1 || n > SecretsMax {
		return nil, fmt.Errorf("found %d secrets; give 1 to %d, one per line", n, SecretsMax)
	}
	return secrets, nil
}

// sign returns the webhook-signature header. It has one signature per secret, so that a receiver
// can verify with either secret during a rotation.
func sign(secrets []Secret, id string, at int64, body []byte) string {
	signed := make([]string, len(secrets))
	for i := range secrets {
		mac := hmac.New(sha256.New, secrets[i].key)
		_, _ = fmt.Fprintf(mac, "%s.%d.", id, at) // a hash never fails
		_, _ = mac.Write(body)
		signed[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(signed, " ")
}
