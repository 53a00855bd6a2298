package main

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/outbox"
)

// Apache Kafka cannot check an IAM signature. A mock takes the sign-in, and the AWS SDK signs the same request.
func TestMSKIAMSignatureMatchesTheAWSSDK(t *testing.T) {
	credentials := aws.Credentials{AccessKeyID: "test", SecretAccessKey: "secret", SessionToken: "session"}
	listener, authority := listenTLS(t)
	for name, value := range map[string]string{
		"AWS_ACCESS_KEY_ID": credentials.AccessKeyID, "AWS_SECRET_ACCESS_KEY": credentials.SecretAccessKey, "AWS_SESSION_TOKEN": credentials.SessionToken,
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_REGION": "eu-west-1", "AWS_PROFILE": "",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull, "SSL_CERT_FILE": authority,
	} {
		t.Setenv(name, value)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	p, err := newPublisher(ctx, "kafka+tls://"+listener.Addr().String()+"?sasl=aws-msk-iam", slog.New(slog.DiscardHandler))
	check(t, err)
	var publishing sync.WaitGroup
	defer func() { cancel(); p.close(); publishing.Wait() }()
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	publishing.Go(func() { p.Publish(ctx, []outbox.Message{{Event: outbox.Event{ID: "1", Topic: "orders"}}}) })

	conn, err := listener.Accept()
	check(t, err)
	defer conn.Close() //nolint:errcheck // the sign-in has been read by then
	var got map[string]string
	check(t, json.Unmarshal(readSignIn(t, conn), &got))

	at, err := time.Parse("20060102T150405Z", got["x-amz-date"])
	check(t, err)
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "https://127.0.0.1/?Action=kafka-cluster%3AConnect&X-Amz-Expires="+got["x-amz-expires"], nil)
	empty := sha256.Sum256(nil)
	signed, _, err := v4.NewSigner().PresignHTTP(ctx, credentials, request, hex.EncodeToString(empty[:]), "kafka-cluster", "eu-west-1", at)
	check(t, err)
	want := httptest.NewRequestWithContext(ctx, http.MethodGet, signed, nil).URL.Query().Get("X-Amz-Signature")
	if got["x-amz-signature"] != want || got["x-amz-security-token"] != credentials.SessionToken {
		t.Errorf("sign-in %v, want the signature %s", got, want)
	}
}

func listenTLS(t *testing.T) (_ net.Listener, authorityFile string) {
	t.Helper()
	certificates := httptest.NewTLSServer(nil)
	certificates.Close()
	authorityFile = filepath.Join(t.TempDir(), "ca.pem")
	check(t, os.WriteFile(authorityFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificates.Certificate().Raw}), 0o600))
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: certificates.TLS.Certificates})
	check(t, err)
	return listener, authorityFile
}

// readSignIn responds to Kafka requests until the client sends its SASL data.
func readSignIn(t *testing.T, conn net.Conn) []byte {
	t.Helper()
	const mechanism = "AWS_MSK_IAM"
	for {
		var size uint32
		check(t, binary.Read(conn, binary.BigEndian, &size))
		frame := make([]byte, size)
		_, err := io.ReadFull(conn, frame)
		check(t, err)
		request := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame)))
		request.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
		body := frame[10+binary.BigEndian.Uint16(frame[8:]):] // after the client ID
		response := request.ResponseKind()
		switch r := response.(type) {
		case *kmsg.ApiVersionsResponse:
			r.ApiKeys = []kmsg.ApiVersionsResponseApiKey{
				{ApiKey: int16(kmsg.Metadata), MaxVersion: 8}, {ApiKey: int16(kmsg.InitProducerID), MaxVersion: 1},
				{ApiKey: int16(kmsg.SASLHandshake), MaxVersion: 1}, {ApiKey: int16(kmsg.SASLAuthenticate), MaxVersion: 1},
			}
		case *kmsg.SASLHandshakeResponse:
			if r.SupportedMechanisms = []string{mechanism}; string(body[2:]) != mechanism {
				t.Fatalf("SASL mechanism = %q, want AWS_MSK_IAM", body)
			}
		case *kmsg.SASLAuthenticateResponse:
			return body[4:]
		default:
			t.Fatalf("unexpected %T before the sign-in", request)
		}
		reply := response.AppendTo(frame[4:8:8]) // after the correlation ID
		_, err = conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(reply))), reply...))
		check(t, err)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
