package redisstream

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// replay is a session that delivers the entries of the dead-letter stream. It ends after the entry
// that was the newest when the replay started.
type replay struct {
	*session
	last  []uint64 // that entry's parsed ID; nil if the stream was empty
	ended bool
}

func (s *session) startReplay(ctx context.Context) (consumer.Session, error) {
	entries, err := s.client.XRevRangeN(ctx, s.stream, "+", "-", 1).Result()
	if err := cmp.Or(denial("XREVRANGE", s.stream, err), err, s.probeRead(ctx, s.stream)); err != nil {
		return nil, err
	}
	if len(entries) == 0 {
		return &replay{session: s, ended: true}, nil
	}
	return &replay{session: s, last: parseID(entries[0].ID)}, nil
}

func (r *replay) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	if r.ended {
		return io.EOF
	}
	var errs []error
	empty, scanning := true, r.nextScan.IsZero()
	if !scanning { // scan only once for entries that earlier replays left pending
		r.nextScan = time.Now().Add(time.Hour)
	}
	err := r.session.Fetch(ctx, limit, func(d consumer.Delivery) {
		empty = false
		switch {
		case slices.Compare(parseID(d.Position), r.last) > 0:
			r.ended = true
			errs = append(errs, d.Receipt.Release(ctx))
		case d.Message.Header(consumer.HeaderReason) == string(ReasonTrimmed):
			// This dead letter only reports a message that was trimmed from the source stream, so
			// there is nothing to replay. It stays in the dead-letter stream for the operator.
			errs = append(errs, r.client.XAck(ctx, r.stream, r.group, d.Position).Err())
		default:
			deliver(d)
		}
	})
	err = errors.Join(append(errs, err)...) // wrapping keeps a broken connection's io.EOF from looking like the replay's end
	r.ended = r.ended || err == nil && empty && !scanning
	return err
}

func parseID(id string) (parts []uint64) {
	for part := range strings.SplitSeq(id, "-") {
		n, _ := strconv.ParseUint(part, 10, 64) // Redis generated it
		parts = append(parts, n)
	}
	return parts
}
