package idemhttp_test

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// webhookVectors is sdk/vectors/webhooks.json, which all SDKs share. GitHub holds, for a receiver
// and for a middleware, the event IDs of one delivery to a first and a second hook.
type webhookVectors struct {
	GitHub map[string]struct {
		vectorDigest
		ID       string
		SecondID string `json:"second_id"`
	}
	Hook      vectorDigest
	Retention []struct {
		Preset, Fix string
		Hours       int
		LimitHours  int `json:"limit_hours"`
		Declared    bool
	}
	IDs []struct {
		Name, Type, Body, Problem string
		Fields                    []string
		EventID                   string `json:"event_id"`
		NoID                      bool   `json:"no_id"`
	}
	Replies []struct {
		Name, Type string
		Status     int
		Metadata   map[string]string
		Reply      struct {
			Status     int
			Type, Body string
		}
	}
}

type vectorDigest struct{ Scheme, Digest string }

func (d vectorDigest) event(id string) warifu.Event {
	value, _ := hex.DecodeString(d.Digest)
	return warifu.Event{Consumer: consumer, ID: id, Digests: []warifu.Digest{{Scheme: d.Scheme, Value: value}}}
}

func readWebhookVectors(t *testing.T) (v webhookVectors) {
	t.Helper()
	text, err := os.ReadFile("../../vectors/webhooks.json")
	if err == nil {
		err = json.Unmarshal(text, &v)
	}
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// endpoint serves a webhook preset through a Receiver or a Middleware. Its handler calls during.
type endpoint struct {
	http.Handler
	runs   atomic.Int32
	during func()
	log    bytes.Buffer
}

// eachEndpoint runs test for both ways to serve a webhook.
func eachEndpoint(t *testing.T, test func(t *testing.T, kind string)) {
	t.Helper()
	for _, kind := range []string{"receiver", "middleware"} {
		t.Run(kind, func(t *testing.T) { test(t, kind) })
	}
}

func newEndpoint(t *testing.T, kind string, b idemhttp.Backend, changes ...func(*idemhttp.Config)) *endpoint {
	t.Helper()
	e := &endpoint{during: func() {}}
	c := idemhttp.Config{Backend: b, Consumer: consumer, Webhook: idemhttp.GitHubWebhook("shared"), Logger: slog.New(slog.NewTextHandler(&e.log, nil))}
	for _, change := range changes {
		change(&c)
	}
	run := func() { e.runs.Add(1); e.during() }
	if kind == "middleware" {
		m := newMiddleware(t, b, func(to *idemhttp.Config) { *to = c })
		e.Handler = m.Wrap(m.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { run() }))) // a second mount must change nothing
		return e
	}
	var err error
	if e.Handler, err = idemhttp.NewReceiver(idemhttp.ReceiverConfig{
		Backend: b, Consumer: c.Consumer, Webhook: c.Webhook, Logger: c.Logger, Fingerprint: c.Fingerprint,
		RequestBytesMax: c.RequestBytesMax, OmitKey: c.OmitKey, BodyBudget: c.BodyBudget,
		Handle: func(context.Context, idemhttp.Delivery) error { run(); return nil },
	}); err != nil {
		t.Fatal(err)
	}
	return e
}

// postGitHub sends GitHub's signed delivery "d-1" for the given hook ID.
func (e *endpoint) postGitHub(hook, body string, edits ...requestEdit) *httptest.ResponseRecorder {
	signed := []requestEdit{withHeader("X-GitHub-Delivery", "d-1"), withHeader("X-GitHub-Hook-ID", hook), withHeader("X-Hub-Signature-256", "sha256="+hmacSignature([]byte(body)))}
	return post(e, "/hooks", body, append(signed, edits...)...)
}

// want checks the response's status and the handler's total runs.
func (e *endpoint) want(t *testing.T, w *httptest.ResponseRecorder, status int, runs int32) {
	t.Helper()
	if w.Code != status || e.runs.Load() != runs {
		t.Errorf("status %d after %d runs, want %d after %d: %s", w.Code, e.runs.Load(), status, runs, w.Body)
	}
}

func (e *endpoint) wantLogged(t *testing.T, text string, times int) {
	t.Helper()
	if got := strings.Count(e.log.String(), text); got != times {
		t.Errorf("%q is logged %d times, want %d: %.1000s", text, got, times, &e.log)
	}
}

// grantAll runs every delivery.
var grantAll = backendFunc(func(ctx context.Context, e warifu.Event, handler warifu.Handler) (warifu.Result, error) {
	_, err := handler(ctx, warifu.Grant{Consumer: e.Consumer, EventID: e.ID})
	return warifu.Result{Accepted: err == nil}, err
})

// GitHub sends one delivery ID to every hook. The first hook claims the shared event ID,
// and another hook gets its own.
func TestDeliveryRunsOnceForEachGitHubHook(t *testing.T) {
	t.Parallel()
	v := readWebhookVectors(t)
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		srv, vector := warifutest.NewServer(t), v.GitHub[kind]
		wantClaim := func(event warifu.Event, want warifu.Decision) {
			if c, err := srv.Client().Claim(t.Context(), event); err != nil || c.Decision != want {
				t.Errorf("%s: %v, %v; want %v", event.ID, c.Decision, err, want)
			}
		}
		e := newEndpoint(t, kind, srv.Client())
		// While hook 1 runs, its duplicate is in flight, and hook 2 runs as a separate event.
		e.during = func() {
			e.during = func() {}
			wantClaim(vector.event(vector.ID), warifu.InProgress) // a claim without a hook ID
			e.want(t, e.postGitHub("1", "x"), http.StatusConflict, 1)
			e.want(t, e.postGitHub("2", "x"), http.StatusOK, 2)
		}
		for _, hook := range []string{"1", "2", "1", ""} {
			e.want(t, e.postGitHub(hook, "x"), http.StatusOK, 2)
		}
		// The server has the first hook's event, under both of its digests, and the second hook's event.
		wantClaim(vector.event(vector.ID), warifu.Duplicate)
		wantClaim(v.Hook.event(vector.ID), warifu.Duplicate)
		wantClaim(vector.event(vector.SecondID), warifu.Duplicate)

		// After an operator forgets the first event, only hook 1 runs again.
		srv.Forget(consumer, vector.ID)
		e.want(t, e.postGitHub("2", "x"), http.StatusOK, 2)
		e.want(t, e.postGitHub("1", "x"), http.StatusOK, 3)
	})
}

// Under Hold, the earlier release's expired lease puts the event in doubt until it completes.
func TestWebhookClaimedByAnEarlierReleaseDoesNotRunAgain(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		srv, vector := warifutest.NewServer(t), readWebhookVectors(t).GitHub[kind]
		srv.Consumer(consumer, warifutest.Policy{Hold: true})
		old, e := srv.Client(), newEndpoint(t, kind, srv.Client())
		c, err := old.Claim(t.Context(), vector.event(vector.ID))
		if err != nil {
			t.Fatal(err)
		}
		wantProblem(t, e.postGitHub("1", "x"), &inFlight)
		srv.Clock.Advance(time.Minute)
		wantProblem(t, e.postGitHub("1", "x"), &inDoubt)
		if err := old.Complete(t.Context(), c.Grant, warifu.Completion{}); err != nil {
			t.Fatal(err)
		}
		e.want(t, e.postGitHub("1", "x"), http.StatusOK, 0)
		e.wantLogged(t, "delivery=d-1", 2) // once for each problem
	})
}

func TestChangedContentForTheSameHookIsRejected(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		e := newEndpoint(t, kind, warifutest.NewServer(t).Client(), func(c *idemhttp.Config) { c.Fingerprint = idemhttp.RawContent() })
		e.want(t, e.postGitHub("1", "x"), http.StatusOK, 1)
		e.want(t, e.postGitHub("1", "y"), http.StatusUnprocessableEntity, 1)
		e.want(t, e.postGitHub("2", "y"), http.StatusOK, 2)
		e.want(t, e.postGitHub("2", "z"), http.StatusUnprocessableEntity, 2)
	})
}

func TestStandardWebhookAcceptsSvixHeadersAsTheSameDelivery(t *testing.T) {
	t.Parallel()
	signed := func(prefix string) requestEdit {
		now, mac := strconv.FormatInt(time.Now().Unix(), 10), hmac.New(sha256.New, []byte("abc"))
		mac.Write([]byte("msg_1." + now + ".x"))
		return func(r *http.Request) {
			r.Header.Set(prefix+"-id", "msg_1")
			r.Header.Set(prefix+"-timestamp", now)
			r.Header.Set(prefix+"-signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		}
	}
	standard := func(c *idemhttp.Config) { c.Webhook = idemhttp.StandardWebhook("whsec_YWJj") }
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		client := warifutest.NewServer(t).Client()
		e := newEndpoint(t, kind, client, standard)
		e.want(t, post(e, "/hooks", "x", signed("svix"), withHeader("X-GitHub-Hook-ID", "1")), http.StatusOK, 1)
		// An unsigned header never turns a replay into a new event.
		e.want(t, post(e, "/hooks", "x", signed("webhook"), withHeader("svix-id", "msg_2")), http.StatusOK, 1)
		e.want(t, post(e, "/hooks", "x", signed("svix"), withHeader("webhook-id", "msg_2"), withHeader("X-GitHub-Hook-ID", "2")), http.StatusOK, 1)
		e.want(t, post(e, "/hooks", "x", signed("svix"), withHeader("svix-id", "msg_2")), http.StatusForbidden, 1)
		other := newEndpoint(t, kind, client, standard, func(c *idemhttp.Config) { c.Consumer = "other" })
		other.want(t, post(other, "/hooks", "x", signed("svix")), http.StatusOK, 1)
	})
}

// signedBody is hashed once, however often it is sent.
type signedBody struct{ text, signature string }

func newSignedBody(size int) signedBody {
	body := bytes.Repeat([]byte("x"), size)
	return signedBody{string(body), hmacSignature(body)}
}

func (b signedBody) signed(r *http.Request) {
	r.Header.Set("X-GitHub-Delivery", "d-1")
	r.Header.Set("X-GitHub-Hook-ID", "1")
	r.Header.Set("X-Hub-Signature-256", "sha256="+b.signature)
}

// largestBody has GitHub's size limit.
var largestBody = sync.OnceValue(func() signedBody { return newSignedBody(25 << 20) })

// ignoreContent saves hashing a large body for its fingerprint.
func ignoreContent(c *idemhttp.Config) {
	c.Fingerprint = idemhttp.Fingerprint{Scheme: "none", Content: func(*http.Request, []byte) ([]byte, error) { return nil, nil }}
}

func TestWebhookSizeLimitIsLoggedByDefault(t *testing.T) { // not parallel: it replaces the default logger
	defer slog.SetDefault(slog.Default())
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		var log bytes.Buffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
		e := newEndpoint(t, kind, grantAll, ignoreContent, func(c *idemhttp.Config) { c.Logger = nil })
		body := largestBody()
		e.want(t, post(e, "/hooks", body.text, body.signed), http.StatusOK, 1)
		tooLarge := body.text + "x"
		wantProblem(t, post(e, "/hooks", tooLarge, body.signed), &bodyTooLarge)
		wantProblem(t, post(e, "/hooks", tooLarge, body.signed, func(r *http.Request) { r.ContentLength = -1 }), &bodyTooLarge)
		if strings.Count(log.String(), "problem=body-too-large") != 2 || !strings.Contains(log.String(), "delivery=d-1") {
			t.Errorf("log = %q, want two body-too-large lines and the delivery ID", &log)
		}
	})
}

// Each kind of problem is logged at most 60 times a minute, and never with the request's content.
func TestWebhookProblemLogIsRateLimited(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			e, forged := newEndpoint(t, kind, grantAll), withHeader("X-Hub-Signature-256", "canary")
			for range 100 {
				wantProblem(t, e.postGitHub("1", "canary", forged), &callerUnknown)
			}
			e.wantLogged(t, "\n", 60)
			wantProblem(t, e.postGitHub("1", "x", withHeader("X-GitHub-Delivery", "")), &keyInvalid)
			e.wantLogged(t, "problem=key-invalid", 1)
			time.Sleep(time.Minute)
			e.postGitHub("1", "x", forged)
			e.wantLogged(t, "suppressed=40", 1) // 100 - 60
			e.wantLogged(t, "canary", 0)
		})
	})
}

// The budget holds five bodies, and each handler takes 20s. A request waits for memory for at most 30s.
func TestWebhookBurstWaitsForMemory(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			const blockBytes = 64 << 10 // the unit in which bodies are read
			body := strings.Repeat("x", 12*blockBytes)
			e := newEndpoint(t, kind, grantAll, func(c *idemhttp.Config) {
				c.RequestBytesMax, c.BodyBudget = int64(len(body)), idemhttp.NewBodyBudget(64*blockBytes)
			})
			e.during = func() { time.Sleep(20 * time.Second) }
			var accepted atomic.Int32
			var senders sync.WaitGroup
			signature := withHeader("X-Hub-Signature-256", "sha256="+hmacSignature([]byte(body)))
			for i := range 11 {
				senders.Go(func() {
					if post(e, "/hooks", body, signature, withHeader("X-GitHub-Delivery", strconv.Itoa(i))).Code == http.StatusOK {
						accepted.Add(1)
					}
				})
			}
			time.Sleep(10 * time.Second)
			running := e.runs.Load()
			senders.Wait()
			if running != 5 || accepted.Load() != 10 { // the last one would have to wait for 40 s
				t.Errorf("%d ran at once and %d were accepted, want 5 and 10", running, accepted.Load())
			}
			e.wantLogged(t, "problem=unavailable", 1)
		})
	})
}

// Stalled uploads fill the shared body budget. A small delivery still fits, and a large one
// evicts them after a few seconds.
func TestStalledUploadsAreEvictedForANewDelivery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		budget := new(idemhttp.BodyBudget)
		share := func(c *idemhttp.Config) { c.BodyBudget = budget }
		e, other := newEndpoint(t, "receiver", grantAll, share, ignoreContent), newEndpoint(t, "middleware", grantAll, share)
		body := largestBody().text
		stalled, hangUp := io.Pipe()
		var senders sync.WaitGroup
		// 100 uploads stall after 100 KiB, and then 5 after 23 MiB. Together they fill the 125 MiB.
		for i := range 105 {
			sent := body[:100<<10]
			if i >= 100 {
				time.Sleep(100 * time.Millisecond)
				sent = body[:23<<20]
			}
			senders.Go(func() {
				post(other, "/hooks", body, func(r *http.Request) { r.Body = io.NopCloser(io.MultiReader(strings.NewReader(sent), stalled)) })
			})
		}
		time.Sleep(2 * time.Second)
		start := time.Now()
		e.want(t, e.postGitHub("1", "x"), http.StatusOK, 1)
		small := time.Since(start)
		e.want(t, post(e, "/hooks", body, largestBody().signed), http.StatusOK, 2)
		if large := time.Since(start); small != 0 || large < 2*time.Second || large > 5*time.Second {
			t.Errorf("the small delivery waited %s and the large one %s, want 0 and 2s to 5s", small, large)
		}
		_ = hangUp.CloseWithError(io.ErrUnexpectedEOF)
		senders.Wait()
	})
}

// steadyReader delivers 2 MB/s.
type steadyReader struct{ io.ReadCloser }

func (r steadyReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	time.Sleep(time.Duration(n) * time.Second / 2e6)
	return n, err
}

// Only five of the seven bodies fit in the budget at once. The other two must wait for them.
func TestWebhookSteadyUploadsAreNotEvicted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e, body := newEndpoint(t, "receiver", grantAll, ignoreContent, func(c *idemhttp.Config) { c.RequestBytesMax = 12 << 20 }), newSignedBody(12<<20)
		var senders sync.WaitGroup
		for range 7 {
			senders.Go(func() {
				post(e, "/hooks", body.text, body.signed, func(r *http.Request) { r.Body = steadyReader{r.Body} })
			})
		}
		senders.Wait()
		if runs := e.runs.Load(); runs != 7 {
			t.Errorf("%d of 7 deliveries ran", runs)
		}
	})
}

func TestLargeWebhookBodiesAreFingerprintedOneAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := newEndpoint(t, "receiver", grantAll, func(c *idemhttp.Config) {
			c.Fingerprint = idemhttp.Fingerprint{Scheme: "slow", Content: func(*http.Request, []byte) ([]byte, error) { time.Sleep(time.Second); return nil, nil }}
		})
		start := time.Now()
		var senders sync.WaitGroup
		for range 3 {
			senders.Go(func() { e.postGitHub("1", strings.Repeat("x", 4<<20)) })
		}
		senders.Wait()
		if took := time.Since(start); took < 3*time.Second || e.runs.Load() != 3 {
			t.Errorf("%d runs took %s, want 3 in at least 3s", e.runs.Load(), took)
		}
	})
}

func TestWebhookRecordNamesItsDeliveryUnlessOmitKeyIsSet(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		for _, reference := range []string{"d-1", ""} {
			srv, ids := warifutest.NewServer(t), readWebhookVectors(t).GitHub[kind]
			e := newEndpoint(t, kind, srv.Client(), func(c *idemhttp.Config) { c.OmitKey = reference == "" })
			for i, id := range []string{ids.ID, ids.SecondID} {
				var got warifu.Description
				e.during = func() { got = srv.Lookup(consumer, id).Description }
				header := e.postGitHub(strconv.Itoa(i+1), "x").Header().Get(headerEventID)
				if header != id || got != (warifu.Description{Operation: "POST /hooks", Reference: reference}) {
					t.Errorf("hook %d: event %s with %+v, want %s with reference %q", i+1, header, got, id, reference)
				}
			}
			e.postGitHub("1", "x", withHeader("X-Hub-Signature-256", ""))
			e.wantLogged(t, "delivery=", min(1, len(reference)))
		}
	})
}

func TestRedeliveryWithinThePresetsWindowDoesNotRunAgain(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		srv := warifutest.NewServer(t)
		e := newEndpoint(t, kind, srv.Client())
		for range 2 {
			e.postGitHub("1", "x")
			e.want(t, e.postGitHub("2", "x"), http.StatusOK, 2)
			srv.Clock.Advance(71 * time.Hour)
		}
		e.wantLogged(t, "warifu consumers put", 0)
	})
}

// A retention shorter than the sender's retry period is an error that ends with the command to fix it.
func TestCheckRetentionMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	presets := map[string]*idemhttp.Webhook{"stripe": idemhttp.StripeWebhook(), "github": idemhttp.GitHubWebhook(), "shopify": idemhttp.ShopifyWebhook(), "standard": idemhttp.StandardWebhook()}
	for _, c := range readWebhookVectors(t).Retention {
		err := presets[c.Preset].CheckRetention(warifu.Policy{
			Consumer: consumer, Version: "1", Declared: c.Declared,
			Retention: time.Duration(c.Hours) * time.Hour, WindowMax: time.Duration(c.LimitHours) * time.Hour,
		})
		if (err == nil) != (c.Fix == "") || err != nil && !strings.HasSuffix(err.Error(), c.Fix) {
			t.Errorf("case %+v: CheckRetention = %v, want an error ending in Fix, or nil without one", c, err)
		}
	}
}

type policyBackend struct {
	idemhttp.Backend
	policy func(context.Context) (warifu.Policy, error)
}

func (b *policyBackend) Policy(ctx context.Context, _ string) (warifu.Policy, error) {
	return b.policy(ctx)
}

// The policy fetch hangs at first, which must not delay a delivery. Afterwards, the declared
// retention is too short for GitHub, and the fix is logged once an hour.
func TestWebhookRetentionIsCheckedAfterAnOutage(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		srv := warifutest.NewServer(t)
		srv.Consumer(consumer, warifutest.Policy{Window: 24 * time.Hour})
		policy, err := srv.Client().Policy(t.Context(), consumer)
		duplicate := backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
			return warifu.Result{Accepted: true, Replayed: true}, nil
		})
		synctest.Test(t, func(t *testing.T) {
			b := &policyBackend{duplicate, func(ctx context.Context) (warifu.Policy, error) { <-ctx.Done(); return warifu.Policy{}, ctx.Err() }}
			e, start := newEndpoint(t, kind, b), time.Now()
			e.want(t, e.postGitHub("1", "x"), http.StatusOK, 0)
			if waited := time.Since(start); waited != 0 {
				t.Errorf("the check delayed a delivery by %s", waited)
			}
			b.policy = func(context.Context) (warifu.Policy, error) { return policy, err }
			for hour := range 2 {
				e.postGitHub("1", "x")
				e.postGitHub("1", "x")
				e.wantLogged(t, "warifu consumers put", hour+1)
				time.Sleep(time.Hour)
			}
		})
	})
}
