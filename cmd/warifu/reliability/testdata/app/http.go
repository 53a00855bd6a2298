package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// deliverRequests covers each way that idemhttp derives an event ID and a fingerprint.
// A changed ID would run the handler again; a changed fingerprint would be a conflict.
func deliverRequests(backend idemhttp.Backend) {
	order := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		w.Header()["Link"] = []string{"</a>", "</" + marker + ">"}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, marker)
	})
	middleware := func(c idemhttp.Config) http.Handler {
		c.Backend, c.Consumer = backend, consumer
		c.Principal = func(*http.Request) (string, error) { return "ada", nil }
		return must(idemhttp.New(c)).Wrap(order)
	}
	scheme := must(digest.New(digest.Config{Schema: "order", Version: 1, Exclude: []string{"/try"}}))
	send("raw", middleware(idemhttp.Config{}))
	send("json", middleware(idemhttp.Config{Fingerprint: idemhttp.JSONContent(scheme)}))
	send("stripe", middleware(idemhttp.Config{Stripe: true}))
	sendBody("form", middleware(idemhttp.Config{}), "application/x-www-form-urlencoded", "total=1.50&item=green+tea")
	sendBody("multipart", middleware(idemhttp.Config{}), "multipart/form-data; boundary=b",
		"--b\r\nContent-Disposition: form-data; name=\"item\"\r\n\r\ntea\r\n--b--\r\n")
	send("webhook", must(idemhttp.NewReceiver(idemhttp.ReceiverConfig{
		Backend: backend, Consumer: consumer,
		ID:     idemhttp.Composite(idemhttp.Header("Idempotency-Key"), idemhttp.JSONPointer("/item")),
		Sender: func(*http.Request, []byte) (string, error) { return "shop", nil },
		Handle: func(context.Context, idemhttp.Delivery) error {
			fmt.Println("webhook handled:", marker)
			return nil
		},
	})))
}

func send(key string, h http.Handler) {
	sendBody(key, h, "application/json", `{"item": "tea", "total": 1.50, "try": 1}`)
}

func sendBody(key string, h http.Handler, contentType, body string) {
	req := httptest.NewRequest(http.MethodPost, "/orders/7?express=1", strings.NewReader(body))
	req.Header.Set("Idempotency-Key", key)
	req.Header.Set("Content-Type", contentType)
	res := httptest.NewRecorder()
	h.ServeHTTP(res, req)
	if res.Code >= http.StatusMultipleChoices {
		log.Fatalf("%s: status %d: %s", key, res.Code, res.Body)
	}
	header := res.Header()
	fmt.Println(key, res.Code, header["Content-Type"], header["Link"], header["Idempotent-Replayed"], res.Body)
}
