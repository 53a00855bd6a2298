package webhook_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/retention/webhook"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The test vector that Standard Webhooks libraries use.
const (
	vectorSecret    = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	vectorID        = "msg_p5jXN8AQM9LWM0D4loKWxJek"
	vectorAt        = 1614265330
	vectorBody      = `{"test": 2432232314}`
	vectorSignature = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
)

const otherSecret = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="

// receiver is a real HTTP server that records its requests.
type receiver struct {
	*httptest.Server
	mu     sync.Mutex
	status int
	header http.Header // response headers
	got    []received
}

type received struct {
	header http.Header
	body   []byte
}

func newReceiver(t *testing.T, secure bool) *receiver {
	t.Helper()
	r := &receiver{status: http.StatusNoContent, header: http.Header{}}
	handler := http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		body, err := io.ReadAll(q.Body)
		r.mu.Lock()
		defer r.mu.Unlock()
		if err == nil {
			r.got = append(r.got, received{q.Header, body})
		}
		for name := range r.header {
			w.Header().Set(name, r.header.Get(name))
		}
		w.WriteHeader(r.status)
	})
	r.Server = httptest.NewUnstartedServer(handler)
	r.Config.ErrorLog = nil
	if secure {
		r.StartTLS()
	} else {
		r.Start()
	}
	t.Cleanup(r.Close)
	return r
}

func newSender(t *testing.T, u string, change ...func(*webhook.Config)) *webhook.Sender {
	t.Helper()
	c := webhook.Config{URL: u, Secrets: parseSecrets(t, vectorSecret), Clock: func() time.Time { return time.Unix(vectorAt, 0) }}
	for _, f := range change {
		f(&c)
	}
	s, err := webhook.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func parseSecrets(t *testing.T, text string) []webhook.Secret {
	t.Helper()
	s, err := webhook.ParseSecrets(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

var vector = webhook.Message{ID: vectorID, Body: []byte(vectorBody)}

func TestRequestMatchesTheStandardWebhooksTestVector(t *testing.T) {
	t.Parallel()
	r := newReceiver(t, false)
	if err := newSender(t, r.URL).Send(t.Context(), vector); err != nil {
		t.Fatal(err)
	}
	h := r.got[0].header
	for name, want := range map[string]string{
		"Webhook-Id": vectorID, "Webhook-Timestamp": fmt.Sprint(vectorAt), "Webhook-Signature": vectorSignature, "Content-Type": "application/json",
	} {
		if h.Get(name) != want {
			t.Errorf("%s is %q, not %q", name, h.Get(name), want)
		}
	}
	if string(r.got[0].body) != vectorBody {
		t.Errorf("body = %s, want %s", r.got[0].body, vectorBody)
	}
}

func TestRequestVerifiesWithEitherSecretDuringRotation(t *testing.T) {
	t.Parallel()
	r := newReceiver(t, false)
	s := newSender(t, r.URL, func(c *webhook.Config) { c.Secrets = parseSecrets(t, otherSecret+"\n\n"+vectorSecret+"\n") })
	if err := s.Send(t.Context(), vector); err != nil {
		t.Fatal(err)
	}
	h := r.got[0].header
	for _, secret := range []string{vectorSecret, otherSecret} {
		if err := verify(secret, h, r.got[0].body, time.Unix(vectorAt+60, 0)); err != nil {
			t.Errorf("with %s: %v", secret, err)
		}
	}
	if verify(vectorSecret, h, []byte(vectorBody+" "), time.Unix(vectorAt, 0)) == nil {
		t.Error("a modified body passed verification")
	}
	if verify(vectorSecret, h, r.got[0].body, time.Unix(vectorAt+301, 0)) == nil {
		t.Error("a message older than 5 minutes passed verification")
	}
}

// verify is an independent Standard Webhooks verifier.
func verify(secret string, h http.Header, body []byte, now time.Time) error {
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	if err != nil {
		return err
	}
	var at int64
	if _, err := fmt.Sscan(h.Get("Webhook-Timestamp"), &at); err != nil {
		return err
	}
	if age := now.Sub(time.Unix(at, 0)); age.Abs() > 5*time.Minute {
		return errors.New("timestamp is too old or in the future")
	}
	mac := hmac.New(sha256.New, key)
	_, _ = fmt.Fprintf(mac, "%s.%d.%s", h.Get("Webhook-Id"), at, body)
	for signed := range strings.FieldsSeq(h.Get("Webhook-Signature")) {
		version, text, _ := strings.Cut(signed, ",")
		sum, err := base64.StdEncoding.DecodeString(text)
		if version == "v1" && err == nil && hmac.Equal(sum, mac.Sum(nil)) {
			return nil
		}
	}
	return errors.New("no signature matches")
}

func TestOnly2xxIsDeliveredAndRedirectsAreNotFollowed(t *testing.T) {
	t.Parallel()
	target := newReceiver(t, false)
	for _, c := range []struct {
		status           int
		retryAfterHeader string
		wantRetryAfter   time.Duration
	}{
		{200, "", 0},
		{299, "", 0},
		{301, "", 0},
		{302, "", 0},
		{307, "", 0},
		{308, "", 0},
		{400, "", 0},
		{429, "7", 7 * time.Second},
		{503, "99999999999", 5 * time.Minute}, // Retry-After is capped
		{503, "soon", 0},
	} {
		r := newReceiver(t, false)
		r.status = c.status
		r.header.Set("Location", target.URL)
		r.header.Set("Retry-After", c.retryAfterHeader)
		err := newSender(t, r.URL).Send(t.Context(), vector)
		var f *webhook.FailureError
		if c.status < 300 {
			if err != nil {
				t.Errorf("status %d: Send = %v, want nil", c.status, err)
			}
		} else if !errors.As(err, &f) || f.Status != c.status || f.RetryAfter != c.wantRetryAfter {
			t.Errorf("status %d: Send = %v (%+v), want a FailureError with that status and RetryAfter %v", c.status, err, f, c.wantRetryAfter)
		}
	}
	if len(target.got) != 0 {
		t.Error("a redirect was followed")
	}
}

func TestHostResolvingToAPrivateAddressNeedsTheAllowList(t *testing.T) {
	t.Parallel()
	r := newReceiver(t, true)
	at, err := url.Parse(r.URL)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(r.Certificate())
	dnsRecords := map[string][]string{
		"example.com": {"127.0.0.1"}, "mixed.example.com": {"93.184.216.34", "127.0.0.1"}, "ten.example.com": {"10.1.2.3"},
		"meta.example.com": {"169.254.169.254"}, "mapped.example.com": {"::ffff:10.0.0.1"}, "six.example.com": {"fd00::1"},
		"nat.example.com": {"64:ff9b::a00:1"}, "cgn.example.com": {"100.64.0.1"}, "zero.example.com": {"0.0.0.0"}, "localhost": {"10.0.0.1"},
		"none.example.com": {}, "LOCALHOST": {"93.184.216.34"}, "azure.example.com": {"168.63.129.16"}, "siit.example.com": {"::ffff:0:7f00:1"},
	}
	for _, c := range []struct {
		host          string
		allow         []string
		private       bool // want ErrPrivate
		wantDelivered bool
	}{
		{host: "127.0.0.1", wantDelivered: true},
		{host: "example.com", private: true},
		{host: "example.com", allow: []string{"EXAMPLE.com"}, wantDelivered: true},
		{host: "example.com", allow: []string{"other.example.com"}, private: true},
		{host: "mixed.example.com", private: true},
		{host: "ten.example.com", private: true},
		{host: "meta.example.com", private: true},
		{host: "mapped.example.com", private: true},
		{host: "six.example.com", private: true},
		{host: "nat.example.com", private: true},
		{host: "cgn.example.com", private: true},
		{host: "zero.example.com", private: true},
		{host: "localhost", private: true}, // resolves to an address that is not loopback
		{host: "LOCALHOST", private: true}, // resolves to a public address, which plain http must not reach
		{host: "LOCALHOST", allow: []string{"localhost"}, private: true},
		{host: "azure.example.com", private: true},
		{host: "siit.example.com", private: true},
		{host: "10.9.8.7", private: true},
		{host: "[::ffff:10.9.8.7]", private: true},
		{host: "none.example.com"},
	} {
		s := newSender(t, "https://"+c.host+":"+at.Port()+"/hook", func(cfg *webhook.Config) {
			cfg.Allow, cfg.TLS = c.allow, &tls.Config{RootCAs: roots}
			cfg.Resolve = func(_ context.Context, _, host string) (addrs []netip.Addr, err error) {
				for _, a := range dnsRecords[host] {
					addrs = append(addrs, netip.MustParseAddr(a))
				}
				return addrs, nil
			}
		})
		before := len(r.got)
		err := s.Send(t.Context(), vector)
		if errors.Is(err, webhook.ErrPrivate) != c.private || (err == nil) != c.wantDelivered || (len(r.got) > before) != c.wantDelivered {
			t.Errorf("host %s, allow list %v: Send = %v, want ErrPrivate %v and delivered %v", c.host, c.allow, err, c.private, c.wantDelivered)
		}
	}
}

func TestNewRejectsInvalidConfigWithoutShowingTheURL(t *testing.T) {
	t.Parallel()
	secrets := parseSecrets(t, vectorSecret)
	clock := func() time.Time { return time.Time{} }
	for name, c := range map[string]webhook.Config{
		"http":           {URL: "http://example.com/x", Secrets: secrets, Clock: clock},
		"no scheme":      {URL: "example.com/x", Secrets: secrets, Clock: clock},
		"ftp":            {URL: "ftp://localhost/x", Secrets: secrets, Clock: clock},
		"a user":         {URL: "https://u:canary-path@example.com/x", Secrets: secrets, Clock: clock},
		"a fragment":     {URL: "https://example.com/#canary-path", Secrets: secrets, Clock: clock},
		"unparsable URL": {URL: "https://%zz/canary-path", Secrets: secrets, Clock: clock},
		"no secret":      {URL: "https://example.com", Clock: clock},
		"zero secret":    {URL: "https://example.com", Secrets: make([]webhook.Secret, 1), Clock: clock},
		"three secrets":  {URL: "https://example.com", Secrets: append(secrets, parseSecrets(t, otherSecret+"\n"+vectorSecret)...), Clock: clock},
		"no clock":       {URL: "https://example.com", Secrets: secrets},
		"a wildcard":     {URL: "https://example.com", Secrets: secrets, Clock: clock, Allow: []string{"*.example.com"}},
		"a port":         {URL: "https://example.com", Secrets: secrets, Clock: clock, Allow: []string{"example.com:443"}},
	} {
		if _, err := webhook.New(c); err == nil {
			t.Errorf("%s: New succeeded, want an error", name)
		} else if strings.Contains(err.Error(), "canary-path") {
			t.Errorf("%s: the error shows the URL: %v", name, err)
		}
	}
	for _, ok := range []string{"https://example.com/x?y=z", "http://localhost:1/x", "http://127.0.0.1/", "http://[::1]:8/"} {
		if _, err := webhook.New(webhook.Config{URL: ok, Secrets: secrets, Clock: clock, Allow: []string{"hooks.internal", "10.0.0.1", "fd00::1"}}); err != nil {
			t.Errorf("New with valid URL %s: %v", ok, err)
		}
	}
}

func TestSecretsAreValidatedAndNeverPrinted(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", "\n", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_!!!", "whsec_c2hvcnQ=", "whsec_" + base64.StdEncoding.EncodeToString(make([]byte, 65)),
		vectorSecret + "\n" + vectorSecret + "\n" + vectorSecret,
	} {
		if _, err := webhook.ParseSecrets(text); err == nil {
			t.Errorf("ParseSecrets(%q) succeeded, want an error", text)
		} else if strings.Contains(err.Error(), "MfKQ") || strings.Contains(err.Error(), "c2hv") {
			t.Errorf("the error shows the secret: %v", err)
		}
	}
	s := parseSecrets(t, vectorSecret)
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(vectorSecret, "whsec_"))
	if err != nil {
		t.Fatal(err)
	}
	for _, shown := range []string{fmt.Sprint(s), fmt.Sprintf("%v %+v %#v %s %x %q", s, s, s, s, s, s), fmt.Sprintf("%+v", webhook.Config{Secrets: s})} {
		if strings.Contains(shown, "MfKQ") || strings.Contains(shown, fmt.Sprint(key[0], " ", key[1])) || strings.Contains(shown, fmt.Sprintf("%x", key[:4])) {
			t.Errorf("formatted output shows the secret: %s", shown)
		}
	}
}

// The URL's path or query can contain a secret.
func TestErrorsHideTheURL(t *testing.T) {
	t.Parallel()
	r := newReceiver(t, false)
	r.status = 500
	for _, u := range []string{r.URL + "/canary-path?k=canary-path", "http://127.0.0.1:1/canary-path", "https://10.0.0.1/canary-path"} {
		s := newSender(t, u)
		if err := s.Send(t.Context(), vector); err == nil || strings.Contains(err.Error(), "canary-path") {
			t.Errorf("Send = %v, want an error without the path or query", err)
		}
		if strings.Contains(s.Host(), "canary-path") {
			t.Error("Host() shows the path or query")
		}
	}
}

func TestMalformedResponseIsTruncatedInTheError(t *testing.T) {
	t.Parallel()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		conn, err := l.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		_, _ = conn.Read(make([]byte, 1)) // respond only after the request starts
		_, _ = io.WriteString(conn, strings.Repeat("canary\xff", 4000)+"\r\n")
		_, _ = io.Copy(io.Discard, conn) // until the client disconnects
		_ = conn.Close()
	})
	err = newSender(t, "http://"+l.Addr().String()).Send(t.Context(), vector)
	if err == nil || !strings.Contains(err.Error(), "canary") || len(err.Error()) > 400 {
		t.Errorf("Send = %v, want an error of at most 400 bytes that quotes the response", err)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	wg.Wait()
}
