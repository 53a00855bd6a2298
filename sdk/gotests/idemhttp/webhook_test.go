package idemhttp_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func hmacSignature(body []byte) string {
	mac := hmac.New(sha256.New, []byte("shared"))
	mac.Write(body)
	return hex.EncodeToString(mac.Sum(nil))
}

func newShopReceiver(t *testing.T, b idemhttp.Backend, handle func(ctx context.Context, d idemhttp.Delivery) error) *idemhttp.Receiver {
	t.Helper()
	v, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{
		Backend: b, Consumer: "webhooks", ID: idemhttp.JSONPointer("/id"), Handle: handle,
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
	return idemhttp.Accepted(resp, id)
}

// A duplicate gets the same confirmation as the first delivery. Other content under the same ID
// is not accepted.
func TestReceiverRunsEachDeliveryOnceAndConfirmsIt(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	total := atomic.Int64{}
	v := newShopReceiver(t, srv.Client(), func(_ context.Context, d idemhttp.Delivery) error {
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
	v := newShopReceiver(t, srv.Client(), func(context.Context, idemhttp.Delivery) error { runs++; return handlerErr })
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
	if _, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{}); err == nil {
		t.Error("NewReceiver accepted an empty configuration")
	} else {
		for _, want := range []string{"Backend", "Consumer", "Sender", "ID", "Handle"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v does not name %s", err, want)
			}
		}
	}
}
