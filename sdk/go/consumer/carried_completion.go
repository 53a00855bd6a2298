package consumer

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/leases"
)

// A worker that stops during an outage of Warifu would take its unconfirmed completions with it, and the
// next worker would repeat their effects. It parks such a message with its completion instead. Warifu
// accepts that from any worker, until it has granted the event again.

// resultBytesMax is the API's limit.
const resultBytesMax = 512 << 10

// carriedCompletion is a finished run, and the grant under which it ran.
type carriedCompletion struct {
	event     leases.Key // a wrapping handler can claim another event than the message's
	attemptID string
	fence     int64
	done      warifu.Completion
	digests   []warifu.Digest // of the event; a message with other content must not use the completion
	omitted   bool            // the body did not fit in the copy
}

// encode returns the text to append to HeaderIdentity. sdk/vectors/README.md defines it.
func (c *carriedCompletion) encode(withBody bool) string {
	if c == nil {
		return ""
	}
	outcome := "SUCCEEDED"
	if c.done.Outcome == warifu.Rejected {
		outcome = "REJECTED"
	}
	fields := []string{"", fmt.Sprintf("done=%s.%d.%s", c.attemptID, c.fence, outcome), "of=" + url.QueryEscape(c.event.Consumer+" "+c.event.EventID)}
	if c.done.ContentType != "" {
		fields = append(fields, "type="+url.QueryEscape(c.done.ContentType))
	}
	for _, name := range slices.Sorted(maps.Keys(c.done.Metadata)) {
		fields = append(fields, "meta."+url.QueryEscape(name)+"="+url.QueryEscape(c.done.Metadata[name]))
	}
	if size := len(c.done.Body); !c.omitted && (size == 0 || withBody && size <= resultBytesMax) {
		fields = append(fields, "result="+base64.RawURLEncoding.EncodeToString(c.done.Body))
	}
	return strings.Join(fields, "&")
}

// decodeCompletion returns nil unless the header has a valid completion.
func decodeCompletion(header string) *carriedCompletion {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	c, outcome := &carriedCompletion{omitted: !fields.Has("result")}, ""
	if _, err := fmt.Sscanf(fields.Get("done"), "%36s.%d.%s", &c.attemptID, &c.fence, &outcome); err != nil {
		return nil
	}
	var err error
	c.done.Body, err = base64.RawURLEncoding.DecodeString(fields.Get("result"))
	c.done.Outcome = map[string]warifu.Outcome{"SUCCEEDED": warifu.Succeeded, "REJECTED": warifu.Rejected}[outcome]
	if err != nil || c.done.Outcome == warifu.NoOutcome || c.fence < 1 {
		return nil
	}
	c.event.Consumer, c.event.EventID, _ = strings.Cut(fields.Get("of"), " ")
	c.done.ContentType, c.done.Metadata = fields.Get("type"), map[string]string{}
	for field := range fields {
		if name, ok := strings.CutPrefix(field, "meta."); ok {
			c.done.Metadata[name] = fields.Get(field)
		}
	}
	return c
}

// completion replaces an omitted body by one that the client omits too. Duplicates then see
// [warifu.TooLarge], and not an empty result.
func (c *carriedCompletion) completion() warifu.Completion {
	done := c.done
	if c.omitted {
		done.Body = make([]byte, resultBytesMax+1)
	}
	return done
}

// sendCarried returns an error if the completion should be sent again. The next claim shows whether it was stored.
func (h *serviceHandler) sendCarried(ctx context.Context, e *warifu.Event, c *carriedCompletion) error {
	g := warifu.Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: c.attemptID, Fence: c.fence}
	err := h.client.Complete(ctx, g, c.completion())
	if errors.Is(err, warifu.ErrInvalid) { // like Do, store the outcome alone
		bare := carriedCompletion{done: warifu.Completion{Outcome: c.done.Outcome}, omitted: true}
		err = h.client.Complete(ctx, g, bare.completion())
	}
	if errors.Is(err, warifu.ErrStale) || errors.Is(err, warifu.ErrResultConflict) || errors.Is(err, warifu.ErrInvalid) {
		return nil
	}
	return err
}

// readCompletion lets duplicates in the source use a parked copy's completion, for as long as the job lasts.
func (j *job) readCompletion() {
	if !j.Parked || j.carried != nil {
		return
	}
	if j.carried = decodeCompletion(j.parkedHeader()); j.carried != nil {
		j.carried.digests = j.identity.Digests
		j.completions.put(j.eventName(), j.carried, finishedRunsMax)
	}
}

func (j *job) forgetCompletion() {
	if shared, _ := j.completions.get(j.eventName()); shared != nil && shared == j.carried {
		j.completions.take(j.eventName())
	}
}

// carried returns the completion that this message or another copy of it has brought for e's ID, or nil. During a rename,
// it has another name of e's consumer. Only the server knows that, and it accepts a completion only on the record of its grant.
func (a *attempt) carried(e *warifu.Event) (found *carriedCompletion) {
	if j := a.job; j != nil {
		a.update(func() {
			other, _ := j.completions.get(j.eventName())
			if other != nil && !slices.EqualFunc(other.digests, j.identity.Digests, sameDigest) {
				other = nil
			}
			if c := cmp.Or(j.carried, other); c != nil && c.event.EventID == e.ID {
				found = c
			}
		})
	}
	return found
}

func (c *carriedCompletion) isOf(e *warifu.Event) bool { return c != nil && c.event == eventKey(e) }

// noteFinished follows a Do call.
func (a *attempt) noteFinished(e *warifu.Event, accepted bool, runs *finishedRuns) {
	if j := a.job; j != nil {
		a.update(func() {
			if !accepted {
				j.finished = cmp.Or(runs.find(e), j.finished)
			} else if j.finished.isOf(e) {
				j.finished = nil
			}
		})
	}
}
