package stream

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
)

func TestHeaderRoundTripsAndClampsItsTimeout(t *testing.T) {
	t.Parallel()
	var sent connect.Header
	sent.Add("Tracestate", "a=1")
	sent.Add("Tracestate", "b=2")
	// The timeout is clamped to between 1 ms and ParseHeader's limit of one minute.
	for timeout, want := range map[time.Duration]time.Duration{-time.Second: time.Millisecond, time.Second: time.Second, time.Hour: time.Minute} {
		var got connect.Header
		payload := AppendHeader(nil, "/a/B", timeout, &sent)
		procedure, parsed, err := ParseHeader(payload, time.Minute, &got)
		if err != nil || procedure != "/a/B" || parsed != want || !reflect.DeepEqual(got.Values("tracestate"), []string{"a=1", "b=2"}) {
			t.Errorf("timeout %v: parsed %q, %v, %v, error %v; want /a/B, %v and both header values", timeout, procedure, parsed, got, err, want)
		}
		if _, _, err := ParseHeader(payload[:len(payload)-1], time.Minute, &got); !errors.Is(err, ErrMalformed) {
			t.Errorf("truncated payload: error = %v, want ErrMalformed", err)
		}
	}
}

func TestErrorRoundTripsWithCodeMessageAndDetails(t *testing.T) {
	t.Parallel()
	sent := connect.NewError(connect.CodeResourceExhausted, "slow down").
		WithDetail(&connect.ErrorDetail{Type: "google.rpc.RetryInfo", Value: []byte{10, 0}})
	payload, err := MarshalError(sent)
	if err != nil {
		t.Fatal(err)
	}
	got, err := UnmarshalError(payload)
	if err != nil || got.Code() != sent.Code() || got.Message() != sent.Message() || !reflect.DeepEqual(got.Details(), sent.Details()) {
		t.Errorf("decoded %v with %v, error %v; want %v with %v", got, got.Details(), err, sent, sent.Details())
	}
}
