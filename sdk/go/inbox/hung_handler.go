package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
)

// revokeAfter is how long a cancelled handler has before it loses its database connection.
const revokeAfter = 250 * time.Millisecond

// supervise wraps a handler. If the handler has not returned within revokeAfter of its context
// being cancelled, the wrapper calls the revoke callback. It starts no goroutine or timer before
// the cancellation.
func supervise(handler entriesHandler, revoke func()) entriesHandler {
	return func(ctx context.Context, entries []*entry, reports []bulk.Report[warifu.Completion]) (err error) {
		returned, revoked := make(chan struct{}), make(chan bool, 1)
		stop := context.AfterFunc(ctx, func() {
			select {
			case <-returned:
				revoked <- false
			case <-time.After(revokeAfter):
				revoke()
				revoked <- true
			}
		})
		defer func() {
			close(returned)
			if stop() || !<-revoked {
				return
			}
			// A *sql.Conn can panic if a statement starts just as it is closed.
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v", p)
			}
			err = errors.Join(fmt.Errorf("the handler ignored its cancelled context, so its transaction was rolled back; "+
				"pass ctx to every call that can block: %w", ctx.Err()), err)
		}()
		return handler(ctx, entries, reports)
	}
}
