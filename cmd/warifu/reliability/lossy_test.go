package reliability_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"sync"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// replyLoss is a way in which a reply is lost after the server has done its work.
type replyLoss uint8

const (
	notLost    replyLoss = iota
	dropped              // the connection breaks before the reply
	cutShort             // it breaks within the reply
	badGateway           // a proxy responds with 502
	timedOut             // a timeout error at once, because a real short timeout would also hit slow replies
	hangs                // no reply until the caller cancels
)

var lossNames = map[replyLoss]string{dropped: "dropped", cutShort: "cut short", badGateway: "bad gateway", timedOut: "timed out"}

var errLost = errors.New("the reply was lost")

// lossyTransport loses replies. It first reads the whole reply, so the call has always
// taken effect.
type lossyTransport struct {
	next http.RoundTripper
	// choose is called once for each reply, and decides whether and how to lose it.
	choose func(*http.Request) replyLoss
}

func (l *lossyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := l.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	how := l.choose(r)
	if how == notLost {
		return response, nil
	}
	body, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return nil, err
	}
	switch how {
	case cutShort:
		response.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body[:len(body)/2]), failingReader{}))
		return response, nil
	case badGateway:
		return &http.Response{
			Status: "502 Bad Gateway", StatusCode: http.StatusBadGateway, Proto: r.Proto, ProtoMajor: 1, ProtoMinor: 1, Request: r,
			Header: http.Header{"Content-Type": {"text/html"}}, Body: io.NopCloser(bytes.NewReader([]byte("<html>bad gateway</html>"))),
		}, nil
	case timedOut:
		return nil, context.DeadlineExceeded
	case hangs:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case notLost, dropped:
	}
	return nil, errLost
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// lossPlan loses the next replies in a given sequence of ways.
type lossPlan struct {
	mu struct {
		sync.Mutex
		next []replyLoss
		seen int // replies, lost or not
	}
}

func (l *lossPlan) loseNext(next ...replyLoss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.next, l.mu.seen = next, 0
}

func (l *lossPlan) choose(r *http.Request) replyLoss {
	if r.URL.Path == warifuv1connect.ClaimServiceGetPolicyProcedure { // the SDK fetches policies in the background
		return notLost
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.seen++
	if len(l.mu.next) == 0 {
		return notLost
	}
	how := l.mu.next[0]
	l.mu.next = l.mu.next[1:]
	return how
}

// replyCount returns the number of replies since the last call of loseNext.
func (l *lossPlan) replyCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.seen
}
