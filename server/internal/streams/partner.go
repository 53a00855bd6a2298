package streams

import (
	"bytes"
	"context"
	"time"
)

// pairHoldMax bounds how long the response to a pair's second call waits to share a write with the first's.
const pairHoldMax = 50 * time.Millisecond

// partner runs the first call of each pair. Its goroutine lasts as long as the stream, because a new
// one would have to grow its stack for every call.
type partner struct {
	calls   chan *call
	results chan bool // closed when the goroutine ends
	hold    *time.Timer
	message []byte
	out     bytes.Buffer
}

func (p *partner) start(ctx context.Context, c *call) {
	if p.calls == nil {
		p.calls, p.results, p.hold = make(chan *call, 1), make(chan bool, 1), time.NewTimer(pairHoldMax)
		go func() {
			defer close(p.results)
			for c := range p.calls {
				p.results <- c.run(ctx)
			}
		}()
	}
	p.calls <- c
}

// wait reports whether the call succeeded. It calls onSlow if that takes longer than pairHoldMax.
func (p *partner) wait(onSlow func()) bool {
	p.hold.Reset(pairHoldMax)
	select {
	case ok := <-p.results:
		p.hold.Stop()
		return ok
	case <-p.hold.C:
		onSlow()
		return <-p.results
	}
}

// stop waits for the goroutine, and so for any call in progress.
func (p *partner) stop() {
	if p.calls == nil {
		return
	}
	close(p.calls)
	for open := true; open; {
		_, open = <-p.results
	}
}
