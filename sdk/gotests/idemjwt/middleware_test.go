package idemjwt_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemjwt"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

const issuer, audience = "https://id.example", "orders"

type claims = map[string]any

// token returns a token that is valid for a day, with the given claims added or replaced.
func token(t *testing.T, key jose.SigningKey, own claims) string {
	t.Helper()
	signer, err := jose.NewSigner(key, nil)
	if err != nil {
		t.Fatal(err)
	}
	text, err := jwt.Signed(signer).Claims(claims{"iss": issuer, "aud": audience, "exp": time.Now().Add(24 * time.Hour).Unix()}).Claims(own).Serialize()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestRefreshedTokenIsTheSameCaller(t *testing.T) {
	t.Parallel()
	client, runs := warifutest.NewServer(t).Client(), 0
	down := httptest.NewServer(http.NotFoundHandler())
	defer down.Close()
	secret := []byte(strings.Repeat("s", 64))
	private, keyErr := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	v, secretErr := idemjwt.New(idemjwt.Config{Issuer: issuer, Audience: audience, Secrets: [][]byte{secret}})
	keysDown, jwksErr := idemjwt.New(idemjwt.Config{Issuer: issuer, Audience: audience, JWKSURL: down.URL})
	if err := errors.Join(keyErr, secretErr, jwksErr); err != nil {
		t.Fatal(err)
	}
	hs256, es256 := jose.SigningKey{Algorithm: jose.HS256, Key: secret}, jose.SigningKey{Algorithm: jose.ES256, Key: private}
	for i, step := range []struct {
		verifier     *idemjwt.Verifier
		key          jose.SigningKey
		claims       claims
		status, runs int // runs counts all steps, which use the same idempotency key
	}{
		{v, hs256, claims{"sub": "ann"}, 200, 1},
		{v, hs256, claims{"sub": "ann", "exp": 1}, 401, 1},           // expired
		{v, hs256, claims{"sub": "ann", "jti": "refreshed"}, 200, 1}, // a new token of the same caller gets the replay
		{v, hs256, claims{"sub": 7}, 200, 2},                         // another caller
		{v, hs256, claims{"sub": "7"}, 200, 2},                       // the same caller as 7
		{v, hs256, claims{}, 403, 2},                                 // this token and the next two identify no caller
		{v, hs256, claims{"sub": 7.5}, 403, 2},
		{v, hs256, claims{"sub": int64(1 << 53)}, 403, 2},
		{keysDown, es256, claims{"sub": "ann"}, 503, 2},
	} {
		m, err := idemhttp.New(idemhttp.Config{Backend: client, Consumer: "orders", Principal: step.verifier.Principal})
		if err != nil {
			t.Fatal(err)
		}
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/orders", nil)
		r.Header = http.Header{"Authorization": {"Bearer " + token(t, step.key, step.claims)}, "Idempotency-Key": {"k1"}}
		m.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { runs++ })).ServeHTTP(w, r)
		challenged := w.Header().Get("WWW-Authenticate") != ""
		if w.Code != step.status || runs != step.runs || challenged != (w.Code == http.StatusUnauthorized) {
			t.Errorf("step %d: status %d after %d runs, headers %v; want %d after %d, with a challenge only for 401", i, w.Code, runs, w.Header(), step.status, step.runs)
		}
	}
}
