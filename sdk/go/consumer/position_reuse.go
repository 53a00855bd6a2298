package consumer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// A broker reuses offsets and sequence numbers after its log is truncated or recreated. An event ID
// made from such a position then names two messages. The first keeps the ID, so that stored IDs stay
// valid. Every claim of such an ID has an extra digest of the log entry, so a later message at the same
// position gets MISMATCH. The loop then gives it a qualified ID. sdk/vectors/README.md defines both.

const (
	entryScheme = "warifu-entry/1"
	digestsMax  = 8
	// qualifiedPrefixMax keeps a qualified ID within 512 bytes.
	qualifiedPrefixMax = 479
	// strangerAttempt owns no event, so an extension in its name only returns the event's state.
	// Unlike a lookup, that needs no other scope than a claim.
	strangerAttempt = "00000000-0000-4000-8000-000000000001"
)

var errPositionReused = fmt.Errorf("%w: an earlier message had this position", warifu.ErrMismatch)

// LogEntry is a message's place in a broker that can reuse positions, such as Kafka.
type LogEntry interface {
	// Stamp is the same on every delivery of the message, and differs for a later message at its
	// position. A timestamp will do.
	Stamp() string
	// Moved returns Message.Raw as it would be at another position. With it, the loop finds out
	// whether the event ID depends on the position.
	Moved() any
}

func entryDigest(id, stamp string, body []byte) warifu.Digest {
	sum := sha256.Sum256(slices.Concat([]byte(id+"\x00"+stamp+"\x00"), body))
	return warifu.Digest{Scheme: entryScheme, Value: sum[:16]}
}

func qualifiedID(id string, entry warifu.Digest) string {
	suffix := "@" + hex.EncodeToString(entry.Value)
	switch {
	case strings.HasSuffix(id, suffix):
		return id
	case len(id) > qualifiedPrefixMax:
		return suffix
	}
	return id + suffix
}

// addEntryDigest adds the digest if the event ID depends on the position. It fails only if the ID
// function is unavailable.
func (j *job) addEntryDigest() error {
	i := &j.identity
	if j.Entry == nil || len(i.Digests) > digestsMax || slices.ContainsFunc(i.Digests, isEntryDigest) {
		return nil
	}
	moved := j.Message
	moved.Raw = j.Entry.Moved()
	other, err := j.cfg.callID(&moved)
	own := i.ID
	if err == nil && j.DeadLetters {
		own, err = j.cfg.callID(&j.Message)
	}
	if isUnavailable(err) {
		return err
	}
	if err == nil && other != own {
		var stamp string // in a replay, the original's is unknown, and the copy's changes when it is put back
		if !j.DeadLetters {
			stamp = j.Entry.Stamp()
		}
		kept := i.Digests[:min(len(i.Digests), digestsMax-1)] // the entry's digest covers the body too
		i.Digests = append(slices.Clip(kept), entryDigest(i.ID, stamp, j.Message.Body))
	}
	return nil
}

func isEntryDigest(d warifu.Digest) bool { return d.Scheme == entryScheme }

// eventName is the event ID, qualified if it has an entry digest, so that no other message shares it.
func (j *job) eventName() string {
	if j.reuse != nil {
		return j.reuse.id
	}
	return cmp.Or(j.identity.ID, j.anonymous)
}

// reuse is what a job needs if its position turns out to be reused.
type reuse struct {
	id        string // the qualified ID
	entry     warifu.Digest
	rechecked bool
}

func reuseOf(i *identity.Identity) *reuse {
	for _, d := range i.Digests {
		if isEntryDigest(d) && qualifiedID(i.ID, d) != i.ID {
			return &reuse{id: qualifiedID(i.ID, d), entry: d}
		}
	}
	return nil
}

// recheck returns the claim that follows a mismatch, unless the reuse is certain. It rules out the other
// cause: the entry's own record has other content digests, or is from a release and has none.
func (r *reuse) recheck(e warifu.Event) warifu.Event {
	if len(e.Digests) > 1 {
		e.Digests = []warifu.Digest{r.entry}
	} else {
		e.Digests = nil
	}
	return e
}

func (r *reuse) qualify(e warifu.Event) warifu.Event {
	e.ID, e.Digests = r.id, []warifu.Digest{r.entry}
	return e
}

// event returns the event to claim.
func (j *job) event() warifu.Event {
	e := warifu.Event{Consumer: j.cfg.Name, ID: j.identity.ID, Digests: j.identity.Digests, Time: j.identity.Time, RedeliveryWindow: j.settings.claimWindow()}
	e.OrderKey = j.OrderKey
	if j.reuse != nil && j.reuse.rechecked {
		return j.reuse.recheck(e)
	}
	return e
}

// requalify changes the event after a mismatch that a reused position can explain, and reports whether it did.
func (j *job) requalify(ctx context.Context, a *attempt, result *Attempt) bool {
	if j.reuse == nil || result.Failed || !errors.Is(result.Err, warifu.ErrMismatch) {
		return false
	}
	if !j.reuse.rechecked && !a.anySchemeMatches && !errors.Is(result.Err, errPositionReused) {
		j.reuse.rechecked = true
		return true
	}
	entry, err := j.agreeOnEntry(ctx)
	if err != nil {
		result.Err = err
		return false
	}
	j.identity.ID, j.identity.Digests = qualifiedID(j.identity.ID, entry), []warifu.Digest{entry}
	j.reuse = nil
	j.eventID.Store(new(j.identity.ID))
	return true
}

// agreeOnEntry gives a message one qualified ID in the source and in a replay, where a stored dead letter
// may have no stamp. Whichever comes first records its digest in a bookkeeping event.
func (j *job) agreeOnEntry(ctx context.Context) (warifu.Digest, error) {
	entry, unstamped := j.reuse.entry, entryDigest(j.identity.ID, "", j.Message.Body)
	record := j.event()
	record.ID, record.Digests = reuseRecordID(unstamped.Value), []warifu.Digest{unstamped}
	first, err := recordOnce(ctx, j.records, record, entry.Value)
	if err != nil && !isRefused(err) {
		return entry, err
	}
	if len(first.Body) == len(entry.Value) && (bytes.Equal(entry.Value, unstamped.Value) || bytes.Equal(first.Body, unstamped.Value)) {
		entry.Value = first.Body
	}
	return entry, nil
}

// checkReuse returns errPositionReused if the qualified ID has a record. A claim cannot show this once
// the earlier message's record has expired.
func (h *serviceHandler) checkReuse(ctx context.Context, a *attempt, e warifu.Event) error {
	if a.job == nil || a.job.reuse == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	found, err := h.exists(ctx, a, a.job.reuse.qualify(e))
	if found {
		return errPositionReused
	}
	return err
}

func (h *serviceHandler) exists(ctx context.Context, a *attempt, e warifu.Event) (bool, error) {
	policy, _ := h.client.Policy(ctx, e.Consumer) // after an error, it is the fallback
	a.update(func() { a.anySchemeMatches = policy.AcceptNoCommonScheme })
	found, err := h.hasRecord(ctx, &e)
	if err != nil && policy.OnUnavailable == warifu.FailOpen {
		return false, nil
	}
	return found, err
}

// hasRecord writes nothing, and needs only the scope for claims.
func (h *serviceHandler) hasRecord(ctx context.Context, e *warifu.Event) (bool, error) {
	_, err := h.client.Extend(ctx, warifu.Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: strangerAttempt, Fence: 1}, 0)
	if call, ok := errors.AsType[*warifu.Error](err); ok && errors.Is(err, warifu.ErrStale) {
		return call.State != warifu.StateAbsent, nil
	}
	return false, err
}
