package conformance

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Kafka checks each token's scope and expiry. The identity provider is a mock.
func TestRelayProgramSignsInWithOAuth(t *testing.T) {
	t.Parallel()
	const lifetime = 4 // seconds
	var expiry atomic.Int64
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if id, secret, _ := r.BasicAuth(); id != "relay" || secret != "test" || r.FormValue("grant_type") != "client_credentials" || r.FormValue("audience") != "kafka" {
			http.Error(w, "unknown client", http.StatusUnauthorized)
			return
		}
		expiry.Store(time.Now().Unix() + 1 + lifetime)
		claims := fmt.Appendf(nil, `{"sub":"relay","scope":%q,"exp":%d}`, r.FormValue("scope"), expiry.Load())
		encode := base64.RawURLEncoding.EncodeToString
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token":"%s.%s.","expires_in":%d}`, encode([]byte(`{"alg":"none"}`)), encode(claims), lifetime)
	}))
	t.Cleanup(provider.Close)
	q, box := newQueue(t, target{adapter: "kafka"}, queueOptions{}), newOutbox(t)
	address := "kafka://127.0.0.1:" + kafkaSASLPort() + "?sasl=oauthbearer&audience=kafka&extension=pool=a&token_url=" + url.QueryEscape(provider.URL)
	box.write(t, outbox.Event{Topic: q.topic})
	// With an unknown client or the wrong scope, the relay must log the cause.
	for logged, address := range map[string]string{"HTTP status 401": withUser(address, "nobody"), "insufficient_scope": withUser(address, "relay") + "&scope=read"} {
		p := box.startRelayProgram(t, address, "--publish-timeout", "1s", "--lease", "2s")
		poll.Eventually(t, logged, func() bool { return strings.Contains(p.Output(), logged) })
		p.Kill()
	}
	p := box.startRelayProgram(t, withUser(address, "relay")+"&scope=publish")
	box.awaitPublished(t, p)
	// After the token has expired, the relay must fetch a new one.
	time.Sleep(time.Until(time.Unix(expiry.Load()+1, 0)))
	box.write(t, outbox.Event{Topic: q.topic})
	box.awaitPublished(t, p)
	fetch(t, q.source, 2) // both events must have reached the topic
}

// Prisma's URLs have parameters that PostgreSQL drivers reject. The relay must still publish the event.
func TestRelayProgramAcceptsAPrismaDatabaseURL(t *testing.T) {
	t.Parallel()
	for _, pooled := range []string{"false", "true"} {
		q, box := newQueue(t, target{adapter: "redis"}, queueOptions{}), newOutbox(t)
		box.write(t, outbox.Event{Topic: q.topic, Body: []byte("x")})
		database := must(url.Parse(box.pool.Config().ConnString()))(t)
		schema, _, _ := strings.Cut(database.Query().Get("search_path"), ",")
		database.RawQuery = "sslmode=disable&connection_limit=1&pool_timeout=0&socket_timeout=5&schema=" + schema + "&pgbouncer=" + pooled
		box.awaitPublished(t, box.startRelayProgram(t, q.relayURL(), "--database", database.String()))
		fetch(t, q.source, 1)
	}
}
