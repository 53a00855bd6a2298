package warifutest

import (
	"context"
	"net"
	"net/http"
	"sync"

	"github.com/warifu/warifu/server"
)

// Listen serves the API on a loopback port until the test ends and returns its URL. Use it with
// [Server.APIKey] to test other processes or clients in other languages. Simulated restarts,
// crashes and store outages affect these clients, but the network faults of a [Link] do not. Listen
// does not work inside a testing/synctest bubble.
func (s *Server) Listen() (url string) {
	s.t.Helper()
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatalf("warifutest: listen: %v", err)
	}
	h := server.NewHTTPServer(http.HandlerFunc(s.serve))
	var serving sync.WaitGroup
	serving.Go(func() { _ = h.Serve(l) })
	s.t.Cleanup(func() {
		if err := h.Close(); err != nil { // unlike Shutdown, Close does not wait for open connections
			s.t.Errorf("warifutest: stop listening: %v", err)
		}
		serving.Wait()
	})
	return "http://" + l.Addr().String()
}

// serve aborts the connection if the server is down or crashes during the request.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	p := s.running.Load()
	if p == nil {
		panic(http.ErrAbortHandler)
	}
	p.server.Handler().ServeHTTP(&crashWriter{w, p}, r)
	if p.crashed.Load() {
		panic(http.ErrAbortHandler)
	}
}

// crashWriter aborts the response once the simulated server process has crashed.
type crashWriter struct {
	http.ResponseWriter
	process *process
}

func (w *crashWriter) Write(b []byte) (int, error) {
	if w.process.crashed.Load() {
		panic(http.ErrAbortHandler)
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w *crashWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
