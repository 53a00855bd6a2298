package proxy

import (
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/warifutest"
)

const (
	signed   = "X-Signature: valid"
	formType = "Content-Type: application/x-www-form-urlencoded"
	byID     = "key_pointer: /id"
)

// otherSender is a proxy in front of a service that checks signatures itself. The header X-Delay
// slows the service, and X-Status makes it fail. A success has the number of its effect.
type otherSender struct {
	*virtualRig
	effects atomic.Int32
}

func runOtherSender(t *testing.T, policy warifutest.Policy, settings string, test func(*otherSender)) {
	t.Helper()
	routes, err := loadRoutes(writeFile(t, "routes: [{path: /hook, webhook: other, "+settings+"}]"), &testDefaults)
	must(t, err)
	s := &otherSender{}
	runVirtual(t, policy, func(c *Config) { c.Routes = routes }, s.serve, func(r *virtualRig) {
		s.virtualRig = r
		test(s)
	})
}

func (s *otherSender) serve(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	delay, _ := time.ParseDuration(r.Header.Get("X-Delay"))
	time.Sleep(delay)
	status, err := strconv.Atoi(r.Header.Get("X-Status"))
	switch {
	case r.Header.Get("X-Status") == "drop":
		panic(http.ErrAbortHandler)
	case err == nil:
		w.WriteHeader(status)
	case r.Header.Get("X-Signature") != "valid":
		w.WriteHeader(http.StatusForbidden)
	default:
		_, _ = io.WriteString(w, "effect "+strconv.Itoa(int(s.effects.Add(1))))
	}
}

func (s *otherSender) post(body string, headers ...string) string {
	return s.send("POST /hook", body, headers...)
}

// start sends a request, and returns a function that waits for its response.
func (s *otherSender) start(body string, headers ...string) func() string {
	_, reader := s.open("POST /hook", body, headers...)
	time.Sleep(time.Second)
	synctest.Wait()
	return func() string { return summary(http.ReadResponse(reader, nil)) }
}

func TestARefusedDeliveryRunsOnceTheServiceIsRepaired(t *testing.T) {
	t.Parallel()
	for _, status := range []string{"302", "400", "404", "410", "422"} {
		runOtherSender(t, warifutest.Policy{}, byID, func(s *otherSender) {
			s.want(s.post(`{"id":"1"}`, signed, "X-Status: "+status), status+" ", 1)
			s.want(s.post(`{"id":"1"}`, signed), "200 effect 1", 2)
			s.want(s.post(`{"id":"1"}`, signed, "X-Retry-Num: 2"), "200 effect 1", 2)
		})
	}
}

func TestARefusedForgeryDoesNotBlockTheRealDelivery(t *testing.T) {
	t.Parallel()
	for name, policy := range map[string]warifutest.Policy{"hold": {Hold: true}, "one attempt": {AttemptsMax: 1}} {
		for _, status := range []string{"302", "400", "403"} {
			t.Run(name+" "+status, func(t *testing.T) {
				runOtherSender(t, policy, byID, func(s *otherSender) {
					for _, body := range []string{`{"id":"1","forged":1}`, `{"id":"1"}`, `{"id":"1","forged":2}`} {
						s.post(body, "X-Status: "+status)
					}
					start := time.Now()
					s.want(s.post(`{"id":"1"}`, signed), "200 effect 1", 4)
					if waited := time.Since(start); waited >= time.Second {
						t.Errorf("the delivery waited for %s", waited)
					}
					time.Sleep(time.Hour)
					s.want(s.post(`{"id":"1"}`, signed), "200 effect 1", 4)
					s.want(s.post(`{"id":"1","try":2}`, signed), "200 ", 4)
				})
			})
		}
	}
}

func TestADeliveryWaitsForAForgeryInFlight(t *testing.T) {
	t.Parallel()
	runOtherSender(t, warifutest.Policy{}, byID, func(s *otherSender) {
		forgery := s.start(`{"id":"1","forged":true}`, "X-Delay: 2s")
		s.want(s.post(`{"id":"1"}`, signed), "200 effect 1", 2)
		s.want(forgery(), "403 ", 2)
	})
}

func TestAChangedRedeliveryDoesNotRunBesideASlowFirstTry(t *testing.T) {
	t.Parallel()
	runOtherSender(t, warifutest.Policy{}, byID, func(s *otherSender) {
		first := s.start(`{"id":"1"}`, signed, "X-Delay: 20s")
		s.want(s.post(`{"id":"1","try":2}`, signed), "409 in-flight", 1)
		s.want(first(), "200 effect 1", 1)
		s.want(s.post(`{"id":"1","try":3}`, signed), "200 ", 1)
	})
}

func TestThePolicyDecidesAnUnknownOutcomeEvenIfTheBodyChanges(t *testing.T) {
	t.Parallel()
	for _, status := range []string{"500", "drop"} {
		fail := func(s *otherSender) {
			s.post("id=1&try=1", formType, signed, "X-Status: "+status)
			s.want(s.post("id=1&try=2", formType, signed), "409 in-flight", 1)
			time.Sleep(time.Hour)
		}
		runOtherSender(t, warifutest.Policy{Hold: true}, "key_fields: [id]", func(s *otherSender) {
			fail(s)
			s.want(s.post("id=1&try=3", formType, signed), "409 in-doubt", 1)
		})
		runOtherSender(t, warifutest.Policy{}, "key_fields: [id]", func(s *otherSender) {
			fail(s)
			s.want(s.post("id=1&try=3", formType, signed), "200 effect 1", 2)
		})
	}
}

func TestAnIDAloneDoesNotRevealTheReply(t *testing.T) {
	t.Parallel()
	runOtherSender(t, warifutest.Policy{}, "key_header: X-Id", func(s *otherSender) {
		s.want(s.post("private", "X-Id: 1", signed), "200 effect 1", 1)
		s.want(s.post("guess", "X-Id: 1"), "200 ", 1)
		s.want(s.post("guess", "X-Id: 1"), "200 ", 1)
		s.want(s.post("private", "X-Id: 1", signed), "200 effect 1", 1)
	})
}

func TestARedeliveryDuringTheFirstRunDoesNotRun(t *testing.T) {
	t.Parallel()
	runOtherSender(t, warifutest.Policy{}, byID, func(s *otherSender) {
		first := s.start(`{"id":"1"}`, signed, "X-Delay: 4s")
		same, changed := s.start(`{"id":"1"}`, signed), s.start(`{"id":"1","try":2}`, signed)
		s.want(first(), "200 effect 1", 1)
		s.want(same(), "200 effect 1", 1)
		s.want(changed(), "200 ", 1)
	})
}

func TestTheFingerprintDecidesWhichRedeliveryGetsTheReply(t *testing.T) {
	t.Parallel()
	for settings, other := range map[string]string{"fingerprint: json, ignore_fields: [/try]": "200 ", "fingerprint: id_only": "200 effect 1"} {
		runOtherSender(t, warifutest.Policy{}, byID+", "+settings, func(s *otherSender) {
			s.want(s.post(`{"id":"1","try":1}`, signed), "200 effect 1", 1)
			s.want(s.post(`{"try":2,"id":"1"}`, signed), "200 effect 1", 1)
			s.want(s.post(`{"id":"1","other":true}`, signed), other, 1)
		})
	}
}

func TestAnIDCombinesSeveralFields(t *testing.T) {
	t.Parallel()
	runOtherSender(t, warifutest.Policy{}, "key_fields: [Sid, Status]", func(s *otherSender) {
		s.want(s.post("Sid=1&Status=sent", formType, signed), "200 effect 1", 1)
		s.want(s.post("Sid=1&Status=delivered", formType, signed), "200 effect 2", 2)
		s.want(s.post("Status=sent&Sid=%31", formType, signed), "200 effect 1", 2)
		s.want(s.post("Sid=1", formType, signed), "400 key-missing", 2)
		s.want(s.send("GET /hook", ""), "405 ", 2)
	})
	runOtherSender(t, warifutest.Policy{}, "key_fields: [/id, /status]", func(s *otherSender) {
		s.want(s.post(`{"id":1,"status":"sent"}`, signed), "200 effect 1", 1)
		s.want(s.post(`{"id":1,"status":"read"}`, signed), "200 effect 2", 2)
	})
}

func TestARequestWithoutAnIDPassesOnlyIfTheRouteAllowsIt(t *testing.T) {
	t.Parallel()
	runOtherSender(t, warifutest.Policy{}, byID+", require_key: false", func(s *otherSender) {
		s.want(s.post(`{"type":"url_verification"}`, signed), "200 effect 1", 1)
		s.want(s.post("command=%2Fhelp", formType, signed), "200 effect 2", 2)
		s.want(s.post("command=%2Fhelp", formType, signed), "200 effect 3", 3)
		s.want(s.send("GET /hook?challenge=1", "", signed), "200 effect 4", 4)
		s.want(s.post(`{"id":"1","id":"2"}`, signed), "400 key-invalid", 4)
	})
	r := newRig(t, rigOptions{routes: "routes: [{path: /, webhook: github, require_key: false, secret_files: [" + writeFile(t, "secret") + "]}]"}, ok)
	_, signature, _ := strings.Cut(github("1", "{}"), "\r\n")
	r.want(r.send("POST /hook", "{}", signature), "400 key-missing", 0)
	r.want(r.send("GET /hook", ""), "405 ", 0)
}

func TestAnOrdinaryRouteTakesItsKeyFromAForm(t *testing.T) {
	t.Parallel()
	r := newRig(t, rigOptions{routes: "routes: [{path: /, key_fields: [token]}]"}, ok)
	const multipart = "--b\r\nContent-Disposition: form-data; name=\"token\"\r\n\r\nt2\r\n--b--\r\n"
	for range 2 {
		r.want(r.send("POST /pay", "token=t1", formType, alice), "200 ok", 1)
	}
	for range 2 {
		r.want(r.send("POST /pay", multipart, "Content-Type: multipart/form-data; boundary=b", alice), "200 ok", 2)
	}
}

func TestARouteKeepsItsRecordsWhenItBecomesAWebhook(t *testing.T) {
	t.Parallel()
	r := newRig(t, rigOptions{routes: "routes: [{path: /hook, single_caller: true, key_pointer: /id}]"}, ok)
	r.want(r.send("POST /hook", `{"id":"1"}`), "200 ok", 1)
	r.reload("routes: [{path: /hook, webhook: other, key_pointer: /id, previous: {single_caller: true}}]")
	r.want(r.send("POST /hook", `{"id":"1"}`), "200 ok", 1)
	r.want(r.send("POST /hook", `{"id":"2"}`), "200 ok", 2)
	r.reload("routes: [{path: /hook, webhook: other, key_pointer: /id, scope_headers: [Host], previous: {}}]")
	r.want(r.send("POST /hook", `{"id":"2"}`), "200 ok", 2)
}

func TestUnsafeRoutesForOtherSendersAreRefused(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{
		"final_statuses: [404]", "server_errors: replay", "key_fields: [Sid], fingerprint: json",
		"secret_files: [" + writeFile(t, "secret") + "]", "pass_through: true", `key_fields: [""]`,
	} {
		routes, err := loadRoutes(writeFile(t, "routes: [{path: /hook, webhook: other, "+settings+"}]"), &testDefaults)
		must(t, err)
		if _, err := New(Config{Client: warifutest.NewServer(t).Client(), Routes: routes, Logger: slog.New(slog.DiscardHandler)}); err == nil {
			t.Errorf("%s: no error", settings)
		}
	}
}

func TestObservingForwardsOtherSendersButRefusesABadSignature(t *testing.T) {
	t.Parallel()
	routes := "routes: [{path: /other, webhook: other, key_pointer: /id}, {path: /github, webhook: github, secret_files: [" + writeFile(t, "secret") + "]}]"
	r, _ := newInstallation(t).proxyRig(t, ok, "--observe", "--routes", writeFile(t, routes))
	r.want(r.send("POST /other", `{"id":"1"}`), "200 ok", 1)
	r.want(r.send("POST /other", `{"id":"1"}`), "200 ok", 2)
	r.want(r.send("POST /other", `{}`), "200 ok", 3)
	r.want(r.send("POST /github", "changed", github("1", "{}")), "403 caller-unknown", 3)
}
