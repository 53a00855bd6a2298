package storage

import (
	"errors"
	"fmt"
)

// ErrKeySeen marks a failure that came after a record of the key was read. Such
// a claim must not fail open. It accompanies another sentinel, which says
// whether anything was applied.
var ErrKeySeen = errors.New("a record for the key was read before the failure")

// KeySeen marks err with ErrKeySeen.
func KeySeen(err error) error {
	if errors.Is(err, ErrKeySeen) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, ErrKeySeen)
}
