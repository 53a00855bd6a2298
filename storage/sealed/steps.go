package sealed

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// sealSteps returns the items with their step results encrypted. Without a key, an item fails and is resent,
// because the rest of its event needs the result. failed is nil if none does.
func sealSteps[I any](ctx context.Context, s *Store, items []I, method *batchMethod[I]) (_ []I, failed []storage.Found) {
	if s.plain || method.steps == nil {
		return items, nil
	}
	copied := false
	for i := range items {
		change, key := *method.steps(&items[i]), method.key(&items[i])
		if change == nil || !slices.ContainsFunc(change.Reports, func(r claim.StepReport) bool { return len(r.Result) > 0 }) {
			continue
		}
		stored, err := s.sealChange(ctx, key, change)
		if err != nil {
			if s.count.unavailable.Add(1); failed == nil {
				failed = make([]storage.Found, len(items))
			}
			failed[i].Err = err
			continue
		}
		if !copied {
			items, copied = slices.Clone(items), true
		}
		*method.steps(&items[i]) = stored
	}
	return items, failed
}

func (s *Store) sealChange(ctx context.Context, key *claim.Key, change *claim.StepChange) (*claim.StepChange, error) {
	dk, err := s.keys.DataKey(ctx, key.Tenant, key.Consumer)
	if err != nil {
		return nil, keyUnavailable("encrypt a step's result", err)
	}
	stored := *change
	stored.Reports = slices.Clone(change.Reports)
	for i := range stored.Reports {
		r := &stored.Reports[i]
		if len(r.Result) == 0 {
			continue
		}
		cipher, err := newRecordCipher(dk, key, binding{step: r.Name})
		if err != nil {
			return nil, fmt.Errorf("encrypt a step's result: %w", err)
		}
		r.Sealed = sealBody(cipher, 0, &claim.Completion{Body: r.Result})
		s.count.sealed.Add(1)
		s.count.plainBytes.Add(int64(len(r.Result)))
		s.count.storedBytes.Add(int64(len(r.Sealed)))
	}
	return &stored, nil
}

// openSteps returns the record's step results in plaintext. A result that cannot be decrypted is
// replaced by the reason, and its step stays finished.
func (s *Store) openSteps(ctx context.Context, rec *claim.Record) []byte {
	plain := make([]byte, 0, len(rec.StepResults))
	shredded := s.shreddedPlainSteps(rec)
	for _, r := range claim.DecodeStepResults(rec.StepResults) {
		var err error
		if r.Sealed {
			r.Body, err = s.openStep(ctx, &rec.Key, &r)
		} else if len(r.Body) > 0 && shredded[r.Name] {
			err = ErrShredded
		}
		if r.Sealed = false; err != nil {
			r.Body, r.Omitted = nil, s.omissionFor(ctx, &rec.Key, err)
		}
		plain = r.Append(plain)
	}
	return plain
}

// shreddedPlainSteps is shreddedPlaintext for each of the record's steps.
func (s *Store) shreddedPlainSteps(rec *claim.Record) map[string]bool {
	at := s.keys.LastShred(rec.Key.Tenant, rec.Key.Consumer)
	if at == 0 {
		return nil
	}
	shredded := map[string]bool{}
	for _, step := range claim.DecodeSteps(rec.Steps) {
		shredded[step.Name] = step.At <= at
	}
	return shredded
}

func (s *Store) openStep(ctx context.Context, key *claim.Key, r *claim.StepResult) ([]byte, error) {
	e, err := parseEnvelope(r.Body)
	if err != nil {
		return nil, err
	}
	dk, err := s.keys.Open(ctx, key.Tenant, key.Consumer, e.id)
	if err != nil {
		return nil, err
	}
	cipher, err := newRecordCipher(dk, key, binding{step: r.Name})
	if err != nil {
		return nil, err
	}
	var noSum [32]byte // a step's result has none
	body, err := openBody(cipher, &e, r.Body, noSum[:])
	if err == nil {
		s.count.opened.Add(1)
	}
	return body, err
}

// omissionFor counts a failure to decrypt a result, and returns the reason to give in its place.
func (s *Store) omissionFor(ctx context.Context, key *claim.Key, err error) claim.Omission {
	switch {
	case errors.Is(err, ErrShredded):
		s.count.shredded.Add(1)
		return claim.Shredded
	case errors.Is(err, storage.ErrDamaged):
		s.count.damaged.Add(1)
		s.omissions.report(ctx, causeCorrupt, key, err)
	default:
		s.count.unavailable.Add(1)
		s.omissions.report(ctx, causeUnavailable, key, err)
	}
	return claim.Unreadable
}
