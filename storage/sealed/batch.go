package sealed

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// batchMethod adapts a store method with item type I to runBatch.
type batchMethod[I any] struct {
	key func(*I) *claim.Key
	// completion returns the completion that the item may write, or nil. It also returns a binding,
	// which identifies the completion's writer and is authenticated with the encrypted result.
	completion func(*I) (*claim.Completion, binding)
	// withCompletion returns a copy of the item with another completion. It must not modify the
	// caller's data.
	withCompletion func(I, *claim.Completion) I
	// steps returns the item's field for a change of steps. It is nil if I has none.
	steps func(*I) **claim.StepChange
	call  func(context.Context, []I) ([]storage.Found, error)
}

// runBatch encrypts the items' results, calls the wrapped store and decrypts the returned records.
// An item that gets an error from sealAll is not sent to the store.
func runBatch[I any](ctx context.Context, s *Store, items []I, method batchMethod[I]) ([]storage.Found, error) {
	items, failed := sealSteps(ctx, s, items, &method)
	send, stored, out := s.sealAll(ctx, len(items), failed, func(i int) (*claim.Key, *claim.Completion, binding) {
		c, b := method.completion(&items[i])
		return method.key(&items[i]), c, b
	})
	someFailed := out != nil
	if someFailed { // the wrapped store sees only part of the batch, so validate all of it here
		if err := storage.CheckBatch(len(items), func(i int) claim.Key { return *method.key(&items[i]) }); err != nil {
			return nil, err
		}
	}
	sent := items // avoid a copy if no item changes
	if someFailed || stored != nil {
		sent = make([]I, len(send))
		for j, i := range send {
			if sent[j] = items[i]; stored[i] != nil {
				sent[j] = method.withCompletion(items[i], stored[i])
			}
		}
	}
	if len(sent) == 0 && len(items) > 0 {
		return out, nil
	}
	found, err := method.call(ctx, sent)
	if err != nil {
		return nil, err
	}
	if len(found) != len(sent) {
		return nil, fmt.Errorf("%w: the store returned %d of %d items", storage.ErrUnknown, len(found), len(sent))
	}
	if !someFailed {
		out = found
	}
	for j := range found {
		i := j
		if someFailed {
			i = send[j]
			out[i] = found[j]
		}
		c, _ := method.completion(&items[i])
		var written *claim.Completion
		if stored != nil {
			written = stored[i]
		}
		s.decryptFound(ctx, &out[i], c, written)
	}
	return out, nil
}

// sealAll encrypts the items' completions. It returns the indexes of the items to send, each item's
// completion as it will be stored, and each item's error. The indexes and completions are nil if no
// item changes, and the errors are nil if no item fails. failed has the errors so far, or is nil.
//
// If no encryption key is available, a worker's completion is stored without its body and
// metadata, because rejecting it would rerun the event. An operator's completion fails instead,
// since the operator can retry.
func (s *Store) sealAll(ctx context.Context, n int, failed []storage.Found, item func(int) (*claim.Key, *claim.Completion, binding),
) (send []int, stored []*claim.Completion, out []storage.Found) {
	if out = failed; out != nil {
		stored = make([]*claim.Completion, n)
	}
	for i := range n {
		key, c, b := item(i)
		if c == nil || !s.needsRewrite(c) {
			continue
		}
		if stored == nil {
			stored = make([]*claim.Completion, n)
		}
		encrypted, err := s.seal(ctx, key, c, b)
		switch {
		case err == nil:
			stored[i] = encrypted
		case b.isOperator():
			s.count.unavailable.Add(1)
			if out == nil {
				out = make([]storage.Found, n)
			}
			out[i].Err = err
		default:
			s.omissions.report(ctx, causeNotStored, key, err)
			stored[i] = withoutKey(c)
		}
	}
	if stored == nil {
		return nil, nil, nil
	}
	for i := range n {
		if out == nil || out[i].Err == nil {
			send = append(send, i)
		}
	}
	return send, stored, out
}

// needsRewrite reports whether c must be encrypted, or its content type escaped because it has the
// prefix that marks encrypted results.
func (s *Store) needsRewrite(c *claim.Completion) bool {
	return s.encrypts(c) || hasReservedPrefix(c.ContentType)
}

func (s *Store) encrypts(c *claim.Completion) bool {
	return !s.plain && (len(c.Body) > 0 || hasPrivateMetadata(c))
}

// seal returns the stored form of a completion.
func (s *Store) seal(ctx context.Context, key *claim.Key, c *claim.Completion, b binding) (*claim.Completion, error) {
	if !s.encrypts(c) {
		stored := *c
		stored.ContentType = escape(c.ContentType)
		return &stored, nil
	}
	dk, err := s.keys.DataKey(ctx, key.Tenant, key.Consumer)
	if err != nil {
		return nil, keyUnavailable("encrypt a result", err)
	}
	stored, err := sealCompletion(dk, key, b, c)
	if err != nil {
		return nil, fmt.Errorf("encrypt a result: %w", err)
	}
	s.count.sealed.Add(1)
	s.count.plainBytes.Add(int64(len(c.Body)))
	s.count.storedBytes.Add(int64(len(stored.Body)))
	return stored, nil
}

// keyUnavailable wraps err in storage.ErrUnavailable, because the item was never sent to the store.
func keyUnavailable(action string, err error) error {
	if errors.Is(err, storage.ErrUnavailable) {
		return fmt.Errorf("%s: %w", action, err)
	}
	return fmt.Errorf("%s: %w (%v)", action, storage.ErrUnavailable, err) //nolint:errorlint // err may match a sentinel that contradicts ErrUnavailable
}
