package idemhttp

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func sign(body []byte) string {
	mac := hmac.New(sha256.New, []byte("shared"))
	mac.Write(body)
	return hex.EncodeToString(mac.Sum(nil))
}

func receiver(t *testing.T, b Backend, handle func(ctx context.Context, d Delivery) error) *Receiver {
	t.Helper()
	v, err := NewReceiver(ReceiverConfig{
		Backend: b, Consumer: "webhooks", ID: JSONPointer("/id"), Handle: handle,
		Sender: func(r *http.Request, body []byte) (string, error) {
			if !hmac.Equal([]byte(r.Header.Get("X-Signature")), []byte(sign(body))) {
				return "", errors.New("wrong signature")
			}
			return r.Header.Get("X-Shop"), nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func deliver(v http.Handler, shop, body string) *httptest.ResponseRecorder {
	return post(v, "/hooks", body, with("X-Signature", sign([]byte(body))), with("X-Shop", shop))
}

func accepted(t *testing.T, w *httptest.ResponseRecorder, id string) (bool, error) {
	t.Helper()
	resp := w.Result()
	defer func() { _ = resp.Body.Close() }()
	return Accepted(resp, id)
}

// The order table: every delivery that was accepted is told so in the same words,
// and other content under the ID is not.
func TestReceiver(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	total := atomic.Int64{}
	v := receiver(t, srv.Client(), func(_ context.Context, d Delivery) error {
		var order struct{ Snacks int64 }
		if err := json.Unmarshal(d.Body, &order); err != nil {
			return warifu.Reject(warifu.Completion{})
		}
		if d.Grant.Fence == 0 || d.ID == "" || d.Sender == "" || d.Header.Get("X-Shop") != d.Sender {
			t.Errorf("%+v", d)
		}
		total.Add(order.Snacks)
		return nil
	})
	for i, c := range []struct {
		shop, body, id string
		total          int64
		accepted       bool
	}{
		{"a", `{"id":"snack-7","snacks":7}`, "snack-7", 7, true},
		{"a", `{"id":"snack-7","snacks":7}`, "snack-7", 7, true},
		{"a", `{"id":"snack-7","snacks":8}`, "snack-7", 7, false},
		{"a", `{"id":"snack-8","snacks":7}`, "snack-8", 14, true},
		{"b", `{"id":"snack-7","snacks":7}`, "snack-7", 21, true}, // another sender's
		{"a", `{"id":"bad","snacks":"x"}`, "bad", 21, true},       // refused for good
		{"a", `{"id":"bad","snacks":"x"}`, "bad", 21, true},
	} {
		w := deliver(v, c.shop, c.body)
		ok, err := accepted(t, w, c.id)
		if ok != c.accepted || err != nil || total.Load() != c.total {
			t.Errorf("%d: accepted %t, %v, total %d: %s", i, ok, err, total.Load(), w.Body)
		}
		if c.accepted && (w.Body.String() != `{"id":"`+c.id+`","accepted":true}` || w.Code != http.StatusOK || w.Header().Get(headerReplayed) != "") {
			t.Errorf("%d: %d %v %s", i, w.Code, w.Header(), w.Body)
		}
	}
}

func TestReceiverSaysNo(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	var answer error
	runs := 0
	v := receiver(t, srv.Client(), func(context.Context, Delivery) error { runs++; return answer })
	const body = `{"id":"o-1"}`
	for _, c := range []struct {
		name   string
		answer error
		send   func() *httptest.ResponseRecorder
		is     *problem
		runs   int
	}{
		{"no signature", nil, func() *httptest.ResponseRecorder { return post(v, "/hooks", body, with("X-Shop", "a")) }, &callerUnknown, 0},
		{"no sender", nil, func() *httptest.ResponseRecorder { return deliver(v, "", body) }, &callerUnknown, 0},
		{"no ID", nil, func() *httptest.ResponseRecorder { return deliver(v, "a", `{}`) }, &keyMissing, 0},
		{"two IDs", nil, func() *httptest.ResponseRecorder { return deliver(v, "a", `{"id":"a","id":"b"}`) }, &keyInvalid, 0},
		{"nothing happened", warifu.Retryable(errors.New("busy")), func() *httptest.ResponseRecorder { return deliver(v, "a", body) }, &unavailable, 1},
		{"another event's conflict", warifu.ErrMismatch, func() *httptest.ResponseRecorder { return deliver(v, "a", body) }, &outcomeUnknown, 2},
		{"in flight", nil, func() *httptest.ResponseRecorder { return deliver(v, "a", body) }, &inFlight, 2},
	} {
		answer = c.answer
		w := c.send()
		d := wantProblem(t, w, c.is)
		if d.Accepted == nil || *d.Accepted || runs != c.runs {
			t.Errorf("%s: %s, %d runs", c.name, w.Body, runs)
		}
		if d.ID != "" {
			if ok, err := accepted(t, w, d.ID); ok || err != nil {
				t.Errorf("%s: accepted %t, %v", c.name, ok, err)
			}
		}
	}
	get := httptest.NewRecorder()
	v.ServeHTTP(get, httptest.NewRequest(http.MethodGet, "/hooks", nil))
	if get.Code != http.StatusMethodNotAllowed || get.Header().Get("Allow") != http.MethodPost {
		t.Errorf("GET: %d %v", get.Code, get.Header())
	}
	if _, err := NewReceiver(ReceiverConfig{}); err == nil {
		t.Error("nothing is taken for a configuration")
	} else {
		for _, want := range []string{"Backend", "Consumer", "Sender", "ID", "Handle"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v does not name %s", err, want)
			}
		}
	}
}

// Only the same ID with the boolean true proves that a delivery was accepted.
func TestAccepted(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		status int
		body   string
		ok     bool
		proof  bool // the receiver's word, whichever it is
	}{
		{"yes", 200, `{"id":"o-1","accepted":true}`, true, true},
		{"yes, with more", 202, ` {"accepted" : true, "id" : "\u006f-1", "more": [{"accepted":false}]} `, true, true},
		{"no", 200, `{"id":"o-1","accepted":false}`, false, true},
		{"no, as a problem", 422, `{"type":"…","id":"o-1","accepted":false}`, false, true},
		{"a status alone", 200, ``, false, false},
		{"a page", 200, `<html>OK</html>`, false, false},
		{"OK", 200, `"OK"`, false, false},
		{"true", 200, `true`, false, false},
		{"an empty object", 200, `{}`, false, false},
		{"no ID", 200, `{"accepted":true}`, false, false},
		{"another order's", 200, `{"id":"o-2","accepted":true}`, false, false},
		{"another order's no", 200, `{"id":"o-2","accepted":false}`, false, false},
		{"another case", 200, `{"id":"O-1","accepted":true}`, false, false},
		{"a longer ID", 200, `{"id":"o-10","accepted":true}`, false, false},
		{"a number", 200, `{"id":1,"accepted":true}`, false, false},
		{"a list", 200, `[{"id":"o-1","accepted":true}]`, false, false},
		{"nested", 200, `{"data":{"id":"o-1","accepted":true}}`, false, false},
		{"text", 200, `{"id":"o-1","accepted":"true"}`, false, false},
		{"one", 200, `{"id":"o-1","accepted":1}`, false, false},
		{"null", 200, `{"id":"o-1","accepted":null}`, false, false},
		{"nothing", 200, `{"id":"o-1"}`, false, false},
		{"another name", 200, `{"id":"o-1","Accepted":true}`, false, false},
		{"another name for the ID", 200, `{"ID":"o-1","accepted":true}`, false, false},
		{"twice", 200, `{"id":"o-1","accepted":false,"accepted":true}`, false, false},
		{"two IDs", 200, `{"id":"o-2","id":"o-1","accepted":true}`, false, false},
		{"more behind it", 200, `{"id":"o-1","accepted":true}{"id":"o-1","accepted":false}`, false, false},
		{"cut off", 200, `{"id":"o-1","accepted":true`, false, false},
		{"a server error", 500, `{"id":"o-1","accepted":true}`, false, false},
		{"a redirect", 302, `{"id":"o-1","accepted":true}`, false, false},
		{"endless", 200, `{"id":"o-1","accepted":true` + strings.Repeat(" ", confirmationBytesMax) + `}`, false, false},
	} {
		resp := &http.Response{StatusCode: c.status, Body: io.NopCloser(strings.NewReader(c.body))}
		ok, err := Accepted(resp, "o-1")
		if ok != c.ok || errors.Is(err, ErrNoProof) == c.proof {
			t.Errorf("%s: %t, %v", c.name, ok, err)
		}
	}
	none := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"id":"","accepted":true}`))}
	if ok, err := Accepted(none, ""); ok || err == nil {
		t.Error("a delivery without an ID is accepted")
	}
	broken := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(io.MultiReader(strings.NewReader(`{"id":"o-1","accepted":true}`), brokenReader{}))}
	if ok, err := Accepted(broken, "o-1"); ok || !errors.Is(err, ErrNoProof) {
		t.Errorf("a broken response: %t, %v", ok, err)
	}
}

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }
