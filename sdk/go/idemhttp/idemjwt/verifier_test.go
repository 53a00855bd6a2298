package idemjwt

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

const (
	// A principal is the caller's identity: "jwt", the issuer and the subject, on separate lines.
	issuer       = "https://id.example"
	annPrincipal = "jwt\n" + issuer + "\nann"
)

var (
	start  = time.Unix(1_800_000_000, 0)
	secret = []byte(strings.Repeat("s", 64))
)

type claims = map[string]any

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// sign returns a valid token for Ann, with the given changes. A nil value removes the claim.
func sign(algorithm jose.SignatureAlgorithm, key any, changes claims) string {
	all := claims{"iss": issuer, "aud": "orders", "sub": "ann", "exp": start.Add(24 * time.Hour).Unix()}
	maps.Copy(all, changes)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	return must(jwt.Signed(must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil))).Claims(all).Serialize())
}

func hs256(changes claims) string { return sign(jose.HS256, secret, changes) }

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func toPEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func publicPEM(key crypto.Signer) []byte {
	return toPEM("PUBLIC KEY", must(x509.MarshalPKIXPublicKey(key.Public())))
}

func newVerifier(c Config) *Verifier {
	if !c.AnyIssuer {
		c.Issuer, c.Audience = issuer, "orders"
	}
	if c.Clock == nil {
		c.Clock = func() time.Time { return start }
	}
	return must(New(c))
}

func bearer(token string) *http.Request {
	r := httptest.NewRequest(http.MethodPost, "/orders", nil)
	r.Header = http.Header{"Authorization": {"Bearer " + token}, "Idempotency-Key": {"k1"}}
	return r
}

func wantResult(t *testing.T, name string, v *Verifier, token string, want error) {
	t.Helper()
	if got, err := v.Principal(bearer(token)); !errors.Is(err, want) || (got == annPrincipal) != (want == nil) {
		t.Errorf("%s: got %q, %v; want error %v", name, got, err, want)
	}
}

func TestPrincipalsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	var vectors struct {
		Cases []struct {
			Name, Principal string
			Claims          []string
			Payload         claims
		}
	}
	if err := json.Unmarshal(must(os.ReadFile("testdata/jwt.json")), &vectors); err != nil || len(vectors.Cases) == 0 {
		t.Fatalf("no cases: %v", err)
	}
	for _, c := range vectors.Cases {
		c.Payload["iss"] = "idp"
		v := newVerifier(Config{Secrets: [][]byte{secret}, AnyIssuer: true, AnyAudience: true, Claims: c.Claims})
		if got, err := v.Principal(bearer(hs256(c.Payload))); got != c.Principal || (err == nil) != (got != "") {
			t.Errorf("%s: got %q, %v; want %q", c.Name, got, err, c.Principal)
		}
	}
}

func TestOnlyTokensWithValidSignatureAndClaimsAreAccepted(t *testing.T) {
	t.Parallel()
	older := []byte(strings.Repeat("o", 32))
	v := newVerifier(Config{Secrets: [][]byte{secret, older}, Algorithms: []string{"HS256"}})
	wantResult(t, "older secret", v, sign(jose.HS256, older, nil), nil)
	// The leeway for clock differences is 30s.
	wantResult(t, "within the leeway", v, hs256(claims{"exp": start.Unix() - 29}), nil)
	wantResult(t, "several audiences", v, hs256(claims{"aud": []string{"mail", "orders"}}), nil)
	for name, token := range map[string]string{
		"empty":           "",
		"expired":         hs256(claims{"exp": start.Unix() - 31}),
		"no expiry":       hs256(claims{"exp": nil}),
		"text expiry":     hs256(claims{"exp": "never"}),
		"not valid yet":   hs256(claims{"nbf": start.Unix() + 31}),
		"other issuer":    hs256(claims{"iss": "other"}),
		"no issuer":       hs256(claims{"iss": nil}),
		"other audience":  hs256(claims{"aud": "mail"}),
		"no audience":     hs256(claims{"aud": nil}),
		"other secret":    sign(jose.HS256, secret[1:], nil),
		"other algorithm": sign(jose.HS512, secret, nil),
		"unsigned":        base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(hs256(nil), ".")[1] + ".",
	} {
		wantResult(t, name, v, token, idemhttp.ErrInvalidToken)
	}
}

func TestEachPublicKeyFormatVerifiesOnlyItsOwnTokens(t *testing.T) {
	t.Parallel()
	rsaKey, ecKey, edKey := must(rsa.GenerateKey(rand.Reader, 2048)), newKey(), ed25519.NewKeyFromSeed(secret[:32])
	certificate := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, ecKey.Public(), ecKey))
	for _, c := range []struct {
		algorithm jose.SignatureAlgorithm
		private   any
		public    []byte
	}{
		{jose.RS256, rsaKey, publicPEM(rsaKey)},
		{jose.PS256, rsaKey, toPEM("RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(&rsaKey.PublicKey))},
		{jose.ES256, ecKey, toPEM("CERTIFICATE", certificate)},
		{jose.EdDSA, edKey, append(publicPEM(ecKey), publicPEM(edKey)...)},
	} {
		v := newVerifier(Config{PublicKeys: [][]byte{c.public}})
		wantResult(t, string(c.algorithm), v, sign(c.algorithm, c.private, nil), nil)
		wantResult(t, "public key as a secret", v, sign(jose.HS256, c.public, nil), idemhttp.ErrInvalidToken)
		wantResult(t, "other key", v, sign(jose.ES256, newKey(), nil), idemhttp.ErrInvalidToken)
	}
}

func TestExactlyOneTokenIsReadFromTheConfiguredLocation(t *testing.T) {
	t.Parallel()
	token := hs256(claims{"iss": nil, "aud": nil, "user_id": 7})
	for i, c := range []struct {
		config Config
		header http.Header
		want   string // the principal, or "" for an error
	}{
		{Config{Cookie: "token"}, http.Header{"Cookie": {"a=1", "token=" + token}}, "jwt\n\n7"},
		{Config{Header: "x-token"}, http.Header{"X-Token": {token}}, "jwt\n\n7"},
		{Config{}, http.Header{"Authorization": {"bearer  " + token}}, "jwt\n\n7"},
		{Config{}, http.Header{"Authorization": {hs256(claims{"iss": "a\nb", "user_id": 7})}}, ""},
		{Config{}, http.Header{"Authorization": {token, token}}, ""},
		{Config{Cookie: "token"}, http.Header{"Authorization": {token}}, ""},
	} {
		c.config.Secrets, c.config.AnyIssuer, c.config.AnyAudience, c.config.Claim = [][]byte{secret}, true, true, "user_id"
		if got, err := newVerifier(c.config).Principal(&http.Request{Header: c.header}); got != c.want {
			t.Errorf("case %d: got %q, %v; want %q", i, got, err, c.want)
		}
	}
}

func TestNewRejectsInvalidOrInsecureConfigs(t *testing.T) {
	t.Parallel()
	public := func(key []byte) func(*Config) {
		return func(c *Config) { c.Secrets, c.PublicKeys = nil, [][]byte{key} }
	}
	for name, change := range map[string]func(*Config){
		"no keys":           func(c *Config) { c.Secrets = nil },
		"two sources":       func(c *Config) { c.JWKSURL = issuer },
		"plain HTTP":        func(c *Config) { c.Secrets, c.JWKSURL = nil, "http://id.example" },
		"short secret":      func(c *Config) { c.Secrets[0] = secret[:31] },
		"PEM as a secret":   func(c *Config) { c.Secrets[0] = publicPEM(newKey()) },
		"no issuer":         func(c *Config) { c.Issuer = "" },
		"no audience":       func(c *Config) { c.Audience = "" },
		"mixed algorithms":  func(c *Config) { c.Algorithms = []string{"HS256", "RS256"} },
		"header and cookie": func(c *Config) { c.Header, c.Cookie = "a", "b" },
		"claim and claims":  func(c *Config) { c.Claim, c.Claims = "sub", []string{"org"} },
		"no claims":         func(c *Config) { c.Claims = []string{} },
		"repeated claim":    func(c *Config) { c.Claims = []string{"sub", "sub"} },
		"empty claim":       func(c *Config) { c.Claims = []string{"sub", ""} },
		"invalid pointer":   func(c *Config) { c.Claims = []string{"/a~"} },
		"not PEM":           public(secret),
		"private key":       public(toPEM("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(newKey())))),
		"weak key":          public(publicPEM(must(rsa.GenerateKey(rand.Reader, 1024)))),
	} {
		c := Config{Secrets: [][]byte{secret}, Issuer: issuer, Audience: "orders"}
		change(&c)
		if _, err := New(c); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
