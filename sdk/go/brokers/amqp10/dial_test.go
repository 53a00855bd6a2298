package amqp10

import (
	"crypto/tls"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestAMQPSVerifiesTheCertificate(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	_, err := URL("amqps://" + server.Listener.Addr().String())(t.Context())
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
		t.Errorf("dial = %v, want a certificate verification error", err)
	}
}

func TestInvalidURLKeepsItsPasswordSecret(t *testing.T) {
	if _, err := URL("amqp://user:secret@127.0.0.1:port")(t.Context()); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("dial = %v, want an error without the password", err)
	}
}
