package streams

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"time"

	"github.com/warifu/warifu/api/stream"
)

const readBufferBytes = 16 << 10

// errRefused means that the HTTP upgrade to Warifu's stream protocol was rejected and will keep
// failing, usually because of a proxy.
var errRefused = errors.New("the upgrade was refused")

// dialer opens HTTP/1.1 connections and upgrades them to streams.
type dialer struct {
	url  string
	http *http.Transport
}

func newDialer(baseURL string, base *http.Transport) *dialer {
	t := base.Clone()
	t.MaxIdleConnsPerHost = -1 // a refused upgrade leaves no connection behind
	t.WriteBufferSize, t.ReadBufferSize = 0, 0
	t.Protocols = &http.Protocols{}
	t.Protocols.SetHTTP1(true) // HTTP/2 has no upgrades
	if t.TLSClientConfig != nil {
		t.TLSClientConfig.NextProtos = nil
	}
	return &dialer{url: strings.TrimRight(baseURL, "/") + stream.Path, http: t}
}

func (d *dialer) dial(ctx context.Context) (*conn, error) {
	var socket net.Conn // needed for SetDeadline, which the response body lacks
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { socket = i.Conn }})
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Connection", stream.Connection)
	request.Header.Set("Upgrade", stream.Protocol)
	request.Header.Set(stream.FeaturesHeader, stream.Features)
	response, err := d.http.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	body, upgraded := response.Body.(io.ReadWriteCloser)
	if upgraded && socket != nil && response.Header.Get("Upgrade") == stream.Protocol {
		features := response.Header.Get(stream.FeaturesHeader)
		return &conn{
			socket: socket, body: body, in: bufio.NewReaderSize(body, readBufferBytes), used: time.Now(),
			pairs: features == stream.Features || features == stream.FeaturesDirect, balanced: features == stream.Features,
		}, nil
	}
	err = errRefused
	if response.StatusCode >= http.StatusBadGateway {
		err = fmt.Errorf("upgrade: %s", response.Status) // the server is full, restarting or out of its balancer's reach
	}
	return nil, errors.Join(err, response.Body.Close())
}
