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

func hmacSignature(body []byte) string {
	mac := hmac.New(sha256.New, []byte("shared"))
	mac.Write(body)
	return hex.EncodeToString(mac.Sum(nil))
}

func newShopReceiver(t *testing.T, b Backend, handle func(ctx context.Context, d Delivery) error) *Receiver {
	t.Helper()
	v, err := NewReceiver(ReceiverConfig{
		Backend: b, Consumer: "webhooks", ID: JSONPointer("/id"), Handle: handle,
		Sender: func(r *http.Request, body []byte) (string, error) {
			if !hmac.Equal([]byte(r.Header.Get("X-Signature")), []byte(hmacSignature(body))) {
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
	return post(v, "/hooks", body, withHeader("X-Signature", hmacSignature([]byte(body))), withHeader("X-Shop", shop))
}

func responseAccepts(t *testing.T, w *httptest.ResponseRecorder, id string) (bool, error) {
	t.Helper()
	resp := w.Result()
	defer func() { _ = resp.Body.Close() }()
	return Accepted(resp, id)
}

// A duplicate gets the same confirmation as the first delivery. Other content under the same ID
// is not accepted.
func TestReceiverRunsEachDeliveryOnceAndConfirmsIt(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	total := atomic.Int64{}
	v := newShopReceiver(t, srv.Client(), func(_ context.Context, d Delivery) error {
		var order struct{ Snacks int64 }
		if err := json.Unmarshal(d.Body, &order); err != nil {
			return warifu.Reject(warifu.Completion{})
		}
		if d.Grant.Fence == 0 || d.ID == "" || d.Sender == "" || d.Header.Get("X-Shop") != d.Sender {
			t.Errorf("delivery = %+v, want a fence, an ID, the sender and the request's headers", d)
		}
		total.Add(order.Snacks)
		return nil
	})
	for i, c := range []struct {
		shop, body, id string
		total          int64 // the sum of the snacks handled so far
		accepted       bool
	}{
		{"a", `{"id":"snack-7","snacks":7}`, "snack-7", 7, true},
		{"a", `{"id":"snack-7","snacks":7}`, "snack-7", 7, true},
		{"a", `{"id":"snack-7","snacks":8}`, "snack-7", 7, false},
		{"a", `{"id":"snack-8","snacks":7}`, "snack-8", 14, true},
		{"b", `{"id":"snack-7","snacks":7}`, "snack-7", 21, true}, // the same ID from another sender
		{"a", `{"id":"bad","snacks":"x"}`, "bad", 21, true},       // a permanent rejection is also confirmed
		{"a", `{"id":"bad","snacks":"x"}`, "bad", 21, true},
	} {
		w := deliver(v, c.shop, c.body)
		ok, err := responseAccepts(t, w, c.id)
		if ok != c.accepted || err != nil || total.Load() != c.total {
			t.Errorf("%d: accepted %t, %v, total %d: %s; want %t and %d", i, ok, err, total.Load(), w.Body, c.accepted, c.total)
		}
		if c.accepted && (w.Body.String() != `{"id":"`+c.id+`","accepted":true}` || w.Code != http.StatusOK || w.Header().Get(headerReplayed) != "") {
			t.Errorf("delivery %d: response %d %v %s, want 200 with the confirmation and no replay header", i, w.Code, w.Header(), w.Body)
		}
	}
}

func TestFailedDeliveryGetsAProblemWithAcceptedFalse(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	var handlerErr error
	runs := 0
	v := newShopReceiver(t, srv.Client(), func(context.Context, Delivery) error { runs++; return handlerErr })
	const body = `{"id":"o-1"}`
	for _, c := range []struct {
		name       string
		handlerErr error
		send       func() *httptest.ResponseRecorder
		want       *problem
		runs       int
	}{
		{"no signature", nil, func() *httptest.ResponseRecorder { return post(v, "/hooks", body, withHeader("X-Shop", "a")) }, &callerUnknown, 0},
		{"no sender", nil, func() *httptest.ResponseRecorder { return deliver(v, "", body) }, &callerUnknown, 0},
		{"no ID", nil, func() *httptest.ResponseRecorder { return deliver(v, "a", `{}`) }, &keyMissing, 0},
		{"two IDs", nil, func() *httptest.ResponseRecorder { return deliver(v, "a", `{"id":"a","id":"b"}`) }, &keyInvalid, 0},
		{"retryable error", warifu.Retryable(errors.New("busy")), func() *httptest.ResponseRecorder { return deliver(v, "a", body) }, &unavailable, 1},
		{"another event's conflict", warifu.ErrMismatch, func() *httptest.ResponseRecorder { return deliver(v, "a", body) }, &outcomeUnknown, 2},
		{"in flight", nil, func() *httptest.ResponseRecorder { return deliver(v, "a", body) }, &inFlight, 2},
	} {
		handlerErr = c.handlerErr
		w := c.send()
		d := wantProblem(t, w, c.want)
		if d.Accepted == nil || *d.Accepted || runs != c.runs {
			t.Errorf("%s: body %s after %d runs, want accepted false after %d", c.name, w.Body, runs, c.runs)
		}
		if d.ID != "" {
			if ok, err := responseAccepts(t, w, d.ID); ok || err != nil {
				t.Errorf("%s: Accepted = %t, %v; want false without an error", c.name, ok, err)
			}
		}
	}
	get := httptest.NewRecorder()
	v.ServeHTTP(get, httptest.NewRequest(http.MethodGet, "/hooks", nil))
	if get.Code != http.StatusMethodNotAllowed || get.Header().Get("Allow") != http.MethodPost {
		t.Errorf("GET: status %d, headers %v; want 405 with Allow: POST", get.Code, get.Header())
	}
	if _, err := NewReceiver(ReceiverConfig{}); err == nil {
		t.Error("NewReceiver accepted an empty configuration")
	} else {
		for _, want := range []string{"Backend", "Consumer", "Sender", "ID", "Handle"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v does not name %s", err, want)
			}
		}
	}
}

// A sender calls Accepted to learn whether a response confirms its delivery, here "o-1".
func TestAcceptedRequiresTheSameIDAndABooleanTrue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		status int
		body   string
		ok     bool // the expected result
		proof  bool // the body is a valid confirmation or denial, so there is no ErrNoProof
	}{
		{"accepted", 200, `{"id":"o-1","accepted":true}`, true, true},
		{"accepted, with spaces, escapes and other members", 202, ` {"accepted" : true, "id" : "\u006f-1", "more": [{"accepted":false}]} `, true, true},
		{"denied", 200, `{"id":"o-1","accepted":false}`, false, true},
		{"denied in a problem document", 422, `{"type":"…","id":"o-1","accepted":false}`, false, true},
		{"a status alone", 200, ``, false, false},
		{"a page", 200, `<html>OK</html>`, false, false},
		{"OK", 200, `"OK"`, false, false},
		{"true", 200, `true`, false, false},
		{"an empty object", 200, `{}`, false, false},
		{"no ID", 200, `{"accepted":true}`, false, false},
		{"another ID", 200, `{"id":"o-2","accepted":true}`, false, false},
		{"denial of another ID", 200, `{"id":"o-2","accepted":false}`, false, false},
		{"ID in another case", 200, `{"id":"O-1","accepted":true}`, false, false},
		{"a longer ID", 200, `{"id":"o-10","accepted":true}`, false, false},
		{"numeric ID", 200, `{"id":1,"accepted":true}`, false, false},
		{"a list", 200, `[{"id":"o-1","accepted":true}]`, false, false},
		{"nested", 200, `{"data":{"id":"o-1","accepted":true}}`, false, false},
		{"true as a string", 200, `{"id":"o-1","accepted":"true"}`, false, false},
		{"1 for true", 200, `{"id":"o-1","accepted":1}`, false, false},
		{"null", 200, `{"id":"o-1","accepted":null}`, false, false},
		{"no accepted member", 200, `{"id":"o-1"}`, false, false},
		{"capitalized accepted member", 200, `{"id":"o-1","Accepted":true}`, false, false},
		{"capitalized id member", 200, `{"ID":"o-1","accepted":true}`, false, false},
		{"two accepted members", 200, `{"id":"o-1","accepted":false,"accepted":true}`, false, false},
		{"two IDs", 200, `{"id":"o-2","id":"o-1","accepted":true}`, false, false},
		{"trailing document", 200, `{"id":"o-1","accepted":true}{"id":"o-1","accepted":false}`, false, false},
		{"cut off", 200, `{"id":"o-1","accepted":true`, false, false},
		{"a server error", 500, `{"id":"o-1","accepted":true}`, false, false},
		{"a redirect", 302, `{"id":"o-1","accepted":true}`, false, false},
		{"oversized", 200, `{"id":"o-1","accepted":true` + strings.Repeat(" ", confirmationBytesMax) + `}`, false, false},
	} {
		resp := &http.Response{StatusCode: c.status, Body: io.NopCloser(strings.NewReader(c.body))}
		ok, err := Accepted(resp, "o-1")
		if ok != c.ok || errors.Is(err, ErrNoProof) == c.proof {
			t.Errorf("%s: Accepted = %t, %v; want %t with ErrNoProof = %t", c.name, ok, err, c.ok, !c.proof)
		}
	}
	none := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"id":"","accepted":true}`))}
	if ok, err := Accepted(none, ""); ok || err == nil {
		t.Error("a delivery without an ID is accepted")
	}
	broken := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(io.MultiReader(strings.NewReader(`{"id":"o-1","accepted":true}`), brokenReader{}))}
	if ok, err := Accepted(broken, "o-1"); ok || !errors.Is(err, ErrNoProof) {
		t.Errorf("read error: Accepted = %t, %v; want ErrNoProof", ok, err)
	}
}

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }
