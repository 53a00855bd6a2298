package sealed

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/storagetest"
)

// plaintextMode is true if new results are stored unencrypted.
type plaintextMode bool

const (
	writeSealed plaintextMode = false
	writePlain  plaintextMode = true
)

// plainTallyStore makes Tally count plaintext bytes, as the conformance suites expect. The real
// Tally counts stored bytes, which include the encryption overhead.
type plainTallyStore struct{ *Store }

func (m plainTallyStore) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	out, err := m.Store.Tally(ctx, step)
	if err != nil || step.Unfinished {
		return out, err
	}
	for i := range out.Records {
		out.Records[i].Counts.Bytes = 0
	}
	for consumer, c := range out.Counts {
		c.Bytes = 0
		out.Counts[consumer] = c
	}
	if out.Cursor != nil {
		return out, nil // the last step reports all the bytes
	}
	err = m.Scan(ctx, func(k claim.Key) error {
		found, err := m.Get(ctx, []claim.Key{k})
		if err != nil || k.Tenant != step.Tenant || found[0].Record.State == claim.Absent {
			return err
		}
		rec, body := &found[0].Record, int64(0)
		if rec.Completion != nil {
			body = int64(len(rec.Completion.Body))
		}
		if out.Counts == nil {
			out.Counts = map[string]storage.Counts{}
		}
		size := storage.Counts{Bytes: codec.RecordBytes(rec, body)}
		out.Counts[k.Consumer] = out.Counts[k.Consumer].Plus(size)
		// Records have no keys, so a consumer's first one takes all of its bytes.
		i := slices.IndexFunc(out.Records, func(r storage.TalliedRecord) bool { return r.Consumer == k.Consumer })
		if i < 0 {
			i, out.Records = len(out.Records), append(out.Records, storage.TalliedRecord{Consumer: k.Consumer})
		}
		out.Records[i].Counts.Bytes += size.Bytes
		return nil
	})
	return out, err
}

func wrapStore(t storagetest.T, inner storage.Store, m plaintextMode) storage.Store {
	t.Helper()
	s, err := New(Config{Store: inner, Keys: derivedKeys{}, WritePlain: bool(m)})
	if err != nil {
		t.Fatalf("%v", err)
	}
	return plainTallyStore{s}
}

func overPebble(m plaintextMode) storagetest.Opener {
	return func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		t.Helper()
		return wrapStore(t, openPebble(t, vfs.NewMem(), clock.Now, grace), m)
	}
}

func overModel(m plaintextMode) storagetest.Opener {
	return func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		t.Helper()
		return wrapStore(t, storagetest.NewModel(clock.Now, grace), m)
	}
}

// The encrypting store passes the shared storage suite on top of Pebble and of the in-memory model.
func TestConformance(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]storagetest.Opener{
		"pebble": overPebble(writeSealed), "pebble, plain": overPebble(writePlain), "model": overModel(writeSealed),
	} {
		if name == "pebble, plain" && os.Getenv("WARIFU_SOAK") == "" {
			continue // the random histories cover plaintext mode
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			storagetest.Run(t, open)
		})
	}
}

// Random operations must give the same results as on the in-memory model. The backend "on, off"
// toggles encryption at every restart.
func TestRandomHistoriesMatchWithSealingOnOrOff(t *testing.T) {
	t.Parallel()
	storagetest.Histories(t, map[string]storagetest.Backend{
		"pebble":  {Open: overPebble(writeSealed), FencesFloat: true},
		"model":   {Open: overModel(writeSealed), Reopen: reopenWithMode(func(plaintextMode) plaintextMode { return writeSealed })},
		"on, off": {Open: overModel(writePlain), Reopen: reopenWithMode(func(m plaintextMode) plaintextMode { return !m })},
	})
}

func reopenWithMode(next func(plaintextMode) plaintextMode) func(storagetest.T, storage.Store, *storagetest.Clock, time.Duration) storage.Store {
	return func(t storagetest.T, s storage.Store, _ *storagetest.Clock, _ time.Duration) storage.Store {
		t.Helper()
		old := s.(plainTallyStore)
		return wrapStore(t, old.Store.Store.(*storagetest.Model).Reopen(), next(plaintextMode(old.plain)))
	}
}

// Storage quotas apply to stored bytes.
func TestTallyCountsEncryptedBytes(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	c := successWithBody(fmt.Sprintf("%0100d", 7))
	b.claimAndComplete(b.Store, key(1, "own", "e"), c)
	tally, err := b.Tally(t.Context(), storage.TenantStep{Tenant: 1, Limit: 10})
	raw := b.get(b.rawStore, key(1, "own", "e")).Record
	if want := codec.RecordBytes(&raw, int64(len(raw.Completion.Body))); err != nil || tally.Counts["own"].Bytes != want || len(raw.Completion.Body) != 100+Overhead {
		t.Errorf("Tally = %v, %+v, stored body of %d bytes; want %d bytes, with a body of 100 plus the envelope's overhead", err, tally.Counts, len(raw.Completion.Body), want)
	}
}
