package streams

import (
	"bufio"
	"context"
	"net/http"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
	"github.com/warifu/warifu/storage"
)

func (s *Server) upgrade(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != "" { // no SDK sends it
		http.Error(w, "a proxy that adds the API key cannot add it to the calls on a stream", http.StatusBadRequest)
		return
	}
	socket, err := streamsocket.Accept(w, r)
	if err != nil {
		return
	}
	c := &conn{cfg: &s.cfg, store: &s.store, peer: r.RemoteAddr, expired: s.cfg.StartLifetime()}
	c.mu.socket, c.in, c.admitBy = socket, bufio.NewReaderSize(socket, readBufferBytes), deadlineIn(firstCallTimeout)
	if !s.add(c) {
		_ = c.write(emptyFrame(stream.GoAway)) // the client stays on HTTP either way
		_ = socket.Close()
		return
	}
	defer s.remove(c)
	defer socket.Close() //nolint:errcheck // the client resends any call that got no response
	if c.write(emptyFrame(stream.Ping)) == nil {
		// AllowInline lets store calls run on this goroutine, where they may outlast their
		// deadline. That is safe, because the client enforces the deadline itself.
		c.serve(storage.AllowInline(context.WithoutCancel(r.Context())))
	}
}
