package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

var (
	errDeliveryLimit = errors.New("the message is close to the broker's delivery limit")
	errKillsReaders  = errors.New("workers keep ending while they read the message; a configured function probably kills them")
	errStopped       = errors.New("the worker stopped before the event had an outcome")
	errUnrecorded    = errors.New("the worker stopped before Warifu had confirmed the completion")
)

// publish makes one try at publishing the delivery's copy.
func (j *job) publish(ctx context.Context, kind delivery.EffectKind, in *delivery.Input) {
	to := DeadLetter
	if j.state.Copy.Purpose == delivery.ForCompletion && j.lineage.shared != nil {
		j.unlockLineage()
		j.lineage = lineage{root: rand.Uint32()} // no copy without the completion may supersede this one
	}
	if kind == delivery.Park {
		to = Parking
		j.lockLineage()
	}
	switch {
	case isClosed(j.Revoked) && (j.state.Copy.Purpose != delivery.ForCompletion || !j.settings.CopiesRevoked):
		in.Kind = delivery.Interrupted
		return
	case to == Parking && j.lineage.superseded():
		in.Kind = delivery.Confirmed
		return
	}
	err := j.call(ctx, "forward", func(ctx context.Context) error { return j.Receipt.Forward(ctx, to, j.copyHeaders()) })
	switch c := &j.state.Copy; {
	case errors.Is(err, ErrTooLarge):
		j.unlockLineage()
		in.Kind = delivery.TooLarge
		in.Portable = to == Parking && c.Headers != delivery.AllHeaders && j.Message.Topic == j.settings.Topic && !j.state.MovesUnread() && j.portable()
		if c.Purpose != delivery.InsteadOfParking {
			j.oversize = errors.Join(j.copyCause(), err)
		}
	case err != nil:
		in.Kind = delivery.Errored
	default:
		in.Kind = delivery.Confirmed
		j.noteCopy(kind)
	}
}

func (j *job) noteCopy(kind delivery.EffectKind) {
	switch {
	case kind == delivery.DeadLetter:
		j.stats.deadLettered.Add(1)
	case kind == delivery.PutBack:
		j.replay.kept.Add(1)
	case j.Parked:
		j.lineage.confirmNext()
	default:
		j.stats.parked.Add(1)
	}
}

func (j *job) copyCause() error {
	switch j.state.Copy.Purpose {
	case delivery.ForDeliveryLimit:
		return errDeliveryLimit
	case delivery.ForReport:
		return errStopped
	case delivery.ForCompletion:
		return errUnrecorded
	case delivery.InsteadOfParking:
		return j.oversize
	default:
		if j.state.MovesUnread() {
			return errKillsReaders
		}
		return cmp.Or(j.cause, errors.New(cmp.Or(j.Message.Header(HeaderError), "an earlier run failed")))
	}
}

func (j *job) copyHeaders() map[string]string {
	headers := j.allCopyHeaders()
	switch j.state.Copy.Headers {
	case delivery.AllHeaders:
	case delivery.WithoutError:
		delete(headers, HeaderError)
	case delivery.OnlyReason:
		maps.DeleteFunc(headers, func(name, _ string) bool { return name != HeaderReason })
	case delivery.NoHeaders:
		clear(headers)
	}
	return headers
}

func (j *job) allCopyHeaders() map[string]string {
	c, headers := &j.state.Copy, map[string]string{}
	switch {
	case c.Purpose == delivery.ToPutBack:
		return j.receivedHeaders()
	case j.state.MovesUnread():
		return j.unreadHeaders()
	}
	cause := j.copyCause()
	headers[HeaderReason], headers[HeaderError] = c.Reason, headerText(cause.Error())
	headers[HeaderTopic], headers[HeaderIdentity] = j.Message.Topic, j.identity.Encode()
	switch {
	case c.Due != 0:
		headers[HeaderRetryAt] = strconv.FormatInt(int64(c.Due), 10)
		completion := cmp.Or(j.finished, j.carried).encode(c.Headers == delivery.AllHeaders)
		headers[HeaderIdentity] += j.state.Schedule.Encode() + j.lineage.encodeNext() + completion + j.unreported.encode(c.Headers == delivery.AllHeaders)
		headers[HeaderIdentity] += dueField + headers[HeaderRetryAt]
	case errors.Is(cause, errIdentityLost):
		headers[HeaderIdentity] = lostIdentity
	case j.state.Attempt > 0:
		headers[HeaderIdentity] += fmt.Sprintf("&attempt=%d", j.state.Attempt)
	}
	return headers
}

// deadAttempt returns the event's latest grant as a dead letter's identity header has it, or 0.
func deadAttempt(header string) uint32 {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	attempt, _ := strconv.ParseUint(fields.Get("attempt"), 10, 32)
	return uint32(attempt)
}

// lostIdentity is unparsable on purpose: with no header, a dead-letter replay would take the copy's ID for the event ID.
const lostIdentity = "lost"

func (j *job) receivedHeaders() map[string]string {
	headers := map[string]string{}
	for _, name := range copyHeaders {
		if value := j.Message.Header(name); value != "" {
			headers[name] = value
		}
	}
	return headers
}

// unreadHeaders passes on what a parked copy has brought, such as its identity and its schedule.
func (j *job) unreadHeaders() map[string]string {
	c := &j.state.Copy
	headers := map[string]string{HeaderReason: c.Reason, HeaderError: headerText(j.copyCause().Error()), HeaderTopic: j.Message.Topic}
	switch {
	case c.Due == 0: // a dead letter
		headers[HeaderIdentity] = lostIdentity
		if header := j.parkedHeader(); header != "" && !strings.HasPrefix(header+"&", "id=&") {
			headers[HeaderIdentity] = header
		}
		return headers
	case j.Parked:
		headers = j.receivedHeaders()
	default:
		headers[HeaderRetryAt] = strconv.FormatInt(int64(c.Due), 10)
		headers[HeaderIdentity] = j.identity.Encode() + dueField + headers[HeaderRetryAt]
	}
	headers[HeaderUnread] = "true"
	return headers
}

const headerBytesMax = 1 << 10

// headerText makes text valid as a header value on every broker.
func headerText(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), headerBytesMax)], "")
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
