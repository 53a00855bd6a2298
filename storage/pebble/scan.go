package pebble

import (
	"context"
	"errors"
	"hash/maphash"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// scanChunk is how many keys are added to a Bloom filter per acquisition of Store.mu.
const scanChunk = 256

// scanPauseEvery is how many keys a scan reads before it sleeps briefly, about half a millisecond
// of work.
const scanPauseEvery = 4 * scanChunk

// fillFilter adds every stored key to the Bloom filter being built, and returns the number of keys.
func (s *Store) fillFilter(ctx context.Context, filter *blockedBloom) (count int64, err error) {
	hashes := make([]uint64, 0, scanChunk)
	add := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, hash := range hashes {
			filter.add(hash)
		}
		hashes = hashes[:0]
	}
	err = s.scanRecords(ctx, func(key, _ []byte) error {
		hashes = append(hashes, maphash.Bytes(s.seed, key))
		if count++; len(hashes) == scanChunk {
			add()
		}
		return nil
	})
	add()
	return count, err
}

// scanRecords passes every encoded record to the callback. Reading them all also uncovers
// corruption in rarely read data.
func (s *Store) scanRecords(ctx context.Context, visit func(key, value []byte) error) (err error) {
	if err := s.enter(ctx, 0); err != nil {
		return err
	}
	defer s.closeMu.RUnlock()
	v, err := s.view(ctx, recordLower, recordUpper)
	if err != nil {
		return s.wrapError("scan", err)
	}
	defer func() { err = errors.Join(err, s.wrapError("scan", v.close())) }()
	for n := 1; v.next(); n++ {
		if n%scanChunk == 0 {
			if err := s.interrupted(ctx); err != nil {
				return err
			}
		}
		if n%scanPauseEvery == 0 {
			time.Sleep(pauseDuration) // with few cores, a scan that never blocks would delay requests
		}
		if err := visit(v.key, v.value); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) interrupted(ctx context.Context) error {
	if s.isClosing() {
		return storage.ErrClosed
	}
	return ctx.Err()
}

// Scan implements storage.Store.
func (s *Store) Scan(ctx context.Context, visit func(claim.Key) error) error {
	return s.scanRecords(ctx, func(encoded, _ []byte) error {
		key, err := parseRecordKey(encoded)
		if err != nil {
			return s.wrapError("scan", err)
		}
		return visit(key)
	})
}
