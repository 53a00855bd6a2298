package transport

import (
	"bytes"
	"cmp"
	"io"
	"net"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
)

// An HTTP/2 connection gets a ping after pingAfter of silence, and closes after pingTimeout more. A
// dead connection is thus detected within a third of the default lease.
const (
	pingAfter        = 5 * time.Second
	pingTimeout      = 5 * time.Second
	handshakeTimeout = 10 * time.Second
)

// newHTTPClient tunes t for batches and returns a client that uses it.
func newHTTPClient(t *http.Transport, senders int) *http.Client {
	t.DisableCompression = true
	t.MaxIdleConns = 0 // bounded per host, and there is one host
	t.MaxIdleConnsPerHost = connsPerSender * senders
	t.WriteBufferSize, t.ReadBufferSize = bufferBytes, bufferBytes
	setLivenessTimeouts(t)
	return &http.Client{
		Transport: singleWriteTransport{t},
		// A redirect could send the API key elsewhere.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// setLivenessTimeouts detects dead connections that a request timeout would miss: those that are
// idle, are stuck in the TLS handshake, or carry only claims that wait on the server for another
// attempt to finish.
func setLivenessTimeouts(t *http.Transport) {
	t.TLSHandshakeTimeout = cmp.Or(t.TLSHandshakeTimeout, handshakeTimeout)
	t.HTTP2 = cmp.Or(t.HTTP2, &http.HTTP2Config{})
	t.HTTP2.SendPingTimeout = cmp.Or(t.HTTP2.SendPingTimeout, pingAfter)
	t.HTTP2.PingTimeout = cmp.Or(t.HTTP2.PingTimeout, pingTimeout)
}

func unaryTransport(h *http.Client, url string) connect.Transport {
	// Small messages on fast networks: compression costs more than it saves.
	return connecthttp.NewTransport(h, url, connecthttp.WithCompressors(), connecthttp.WithCodecs(newCodec()))
}

// newHTTPTransport clones http.DefaultTransport to inherit the program's settings. If the program
// has replaced that transport with a wrapper, the result has net/http's default settings.
func newHTTPTransport() *http.Transport {
	if t, ok := http.DefaultTransport.(*http.Transport); ok {
		return t.Clone()
	}
	dialer := &net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext, ForceAttemptHTTP2: true,
		IdleConnTimeout: 90 * time.Second, ExpectContinueTimeout: time.Second,
	}
}

// bufferBytes fits a request or response of about 300 claims.
const bufferBytes = 64 << 10

// connsPerSender, times Config.Senders, is the size of the idle connection pool. It allows one
// connection for each kind of batched call, plus some for unbatched calls.
const connsPerSender = 8

// singleWriteTransport sends a request's headers and body in one write. Unless net/http knows that
// the body is in memory, it flushes the headers first, which wakes the server twice.
type singleWriteTransport struct{ *http.Transport }

func (t singleWriteTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.ContentLength <= 0 {
		return t.Transport.RoundTrip(r)
	}
	body := make([]byte, r.ContentLength)
	_, err := io.ReadFull(r.Body, body)
	if closeErr := r.Body.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return nil, err
	}
	buffered := *r
	buffered.Body = io.NopCloser(bytes.NewReader(body))
	buffered.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	return t.Transport.RoundTrip(&buffered)
}
